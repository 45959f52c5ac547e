import time

from club.models import Player
from cluster import node
from django.core.management import BaseCommand


class Command(BaseCommand):
    help = "A daemon that keeps printing the leading player."

    def handle(self, **options):
        node.start_in_thread()
        while True:
            print(Player.objects.order_by("-points").first(), flush=True)
            time.sleep(0.2)
