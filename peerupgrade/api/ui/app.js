// The live page of a cluster. `follow` keeps `state` current, `draw` shows it, and `ACTIONS` change
// the cluster. The node sends this file last, after the others and the constants in __init__.py.

const VIEWS = { now: "Now", rollout: "Rollout", raises: "Raises", data: "Data", history: "History" };
const DRAW_MS = 5000; // the time goes on, even if nothing happens

// `lost` says why there is no stream, and is empty while there is one. `scope` is that of the token,
// or null if the node refuses this viewer.
const state = { members: new Map(), concerns: [], excluded: [], slots: [], lost: "Connecting", skewMs: 0, filter: "", loadProblems: {} };

function view() {
  const [name, detail] = location.hash.slice(1).split("/");
  return { name: Object.hasOwn(VIEWS, name) ? name : "now", detail };
}

let isDue = false;

/** Draw everything again before the next frame. */
function draw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    const { name } = view();
    const links = Object.entries(VIEWS).map(([key, title]) => h("a", { href: `#${key}`, "aria-current": key === name ? "page" : null }, title));
    patch(byId("views"), h("nav", { id: "views", "aria-label": "Views" }, links));
    const problem = state.lost || state.note;
    patch(byId("connection"), h("p", { id: "connection", role: "status", class: problem ? "lost" : "" }, problem || `Live from ${state.answeredBy}`));
    const lacksToken = state.scope === null || (state.scope === "read" && !state.lost);
    patch(byId("access"), h("p", { id: "access" }, lacksToken ? [state.scope && "Read only. ", h("button", { type: "button", click: () => askForToken() }, "Enter a token")] : null));
    if (!state.cluster) return;
    const headline = shownHeadline();
    byId("name").textContent = state.name;
    document.title = `${{ urgent: "! ", unknown: "? " }[headline.state] ?? ""}${state.name} - peerupgrade`;
    const shown = h("div", { "data-key": name, class: isOutdated() ? "outdated" : null }, DRAWN[name]());
    patch(byId("main"), h("main", { id: "main", tabindex: -1 }, h("h1", {}, VIEWS[name]), banner(headline), loadProblem(name), shown));
  });
}

/** Move a token from the address into this tab's storage; return whether there was one. */
function takeToken(earlierHash) {
  const token = tokenIn(location.hash);
  if (!token) return false;
  history.replaceState(null, "", `${location.pathname}${earlierHash || "#now"}`);
  if (byId("token")) byId("dialog").close();
  useToken(token);
  return true;
}

function enter({ oldURL }) {
  // An address that is pasted into an open tab differs only in its fragment, and reloads nothing.
  if (takeToken(new URL(oldURL).hash)) return;
  state.filter = "";
  load();
  draw();
  byId("main").focus({ preventScroll: true }); // or the menu would scroll out of sight
  scrollTo(0, 0);
}

addEventListener("hashchange", enter);
byId("skip").onclick = (event) => {
  event.preventDefault(); // the address names the view
  byId("main").focus();
};
setInterval(() => {
  if (view().name === "rollout" && state.upgrade?.rollout) load();
  draw();
}, DRAW_MS);
draw();
if (!takeToken()) follow();
