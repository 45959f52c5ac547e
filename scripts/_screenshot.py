"""Takes the screenshot of the live page, in a recorded rollout: _screenshot.py FILE."""

import shutil
import sys
from io import BytesIO

from PIL import Image
from playwright.sync_api import sync_playwright

from tests.api.fake_node import serving
from tests.api.ui.recording import Replay, halfway, record_rollout

WIDTH, MARGIN, COLOURS = 1100, 16, 96

chromium = shutil.which("chromium") or sys.exit("The screenshot needs chromium on the PATH.")
with serving(Replay(halfway(record_rollout(5)))) as (url, _), sync_playwright() as playwright:
    # Grey edges of letters need fewer colours, and so fewer bytes.
    browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-lcd-text"])
    page = browser.new_page(viewport={"width": WIDTH, "height": 900})
    page.goto(f"{url}/ui#token=secret")  # a reader sees no buttons
    nodes = page.wait_for_selector("section.nodes").bounding_box()
    clip = {"x": 0, "y": 0, "width": WIDTH, "height": nodes["y"] + nodes["height"] + MARGIN}
    taken = Image.open(BytesIO(page.screenshot(clip=clip))).convert("RGB")
    browser.close()
taken.quantize(COLOURS, Image.Quantize.MAXCOVERAGE).save(sys.argv[1], optimize=True)
