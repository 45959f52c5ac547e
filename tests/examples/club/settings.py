import os

SECRET_KEY = "change me"
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "club.views"
INSTALLED_APPS = ["club", "peerupgrade.integrations.django"]
MIDDLEWARE = ["cluster.middleware"]
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"

DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "club.sqlite3"}}
if name := os.environ.get("PGDATABASE"):
    DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": name}}
