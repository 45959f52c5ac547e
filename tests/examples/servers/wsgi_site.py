"""The Django application of the guide, with one more view."""

import django_wsgi
from django.http import HttpResponse
from django.urls import path
from work import start_up, work


def view(request, action, key):
    work(action, key, price=lambda: str(django_wsgi.price(request).content, "ascii"))
    return HttpResponse()


django_wsgi.urlpatterns.append(path("<action>/<key>", view))
application = django_wsgi.application
start_up()
