from django.http import JsonResponse
from django.urls import path

from club.models import Player


def score(request, name, points):
    player, _ = Player.objects.get_or_create(name=name)
    player.points += points
    player.save()
    return JsonResponse({"name": player.name, "points": player.points})


urlpatterns = [path("score/<name>/<int:points>", score)]
