import json
import os

SECRET_KEY = "not a secret"
INSTALLED_APPS = ["probe", "pilgrimage.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
PILGRIMAGE = {"QUEUE": "probe", "AROUND": "probe.hooks.around"}
TASKS = {
    "default": {"BACKEND": "pilgrimage.django.Backend", "QUEUES": ["default", "mail"]},
    "open": {"BACKEND": "pilgrimage.django.Backend", "QUEUES": []},
    "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"},
}
# A test can give its worker other settings.
globals().update(json.loads(os.environ.get("WORKER_SETTINGS", "{}")))
