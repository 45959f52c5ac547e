"""Django under ASGI. In a project, the last line belongs in `asgi.py`."""

import django
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

import peerupgrade
from peerupgrade.integrations.asgi import NodeMiddleware

node = peerupgrade.Node(peerupgrade.Settings(name="web-4", cluster="shop", installed="2.0"))


async def greeting(request: HttpRequest) -> HttpResponse:
    return HttpResponse("good morning" if node.is_active("2.0") else "hello")


urlpatterns = [path("greeting", greeting)]
settings.configure(ROOT_URLCONF=__name__, SECRET_KEY="change me", ALLOWED_HOSTS=["*"])
django.setup()
app = NodeMiddleware(get_asgi_application(), node)
