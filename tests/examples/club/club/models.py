from django.db import models


class Player(models.Model):
    name = models.TextField(unique=True)
    points = models.IntegerField(default=0)
    fax = models.TextField(default="")
    pager = models.TextField(default="")
