"""Settings for one developer's machine. The app has no login."""

import os
from pathlib import Path

DEBUG = True
SECRET_KEY = "not a secret"
ROOT_URLCONF = "contacts.urls"
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
MAILERS = {"default": {"BACKEND": "django.core.mail.backends.console.EmailBackend"}}
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ.get("DATABASE", Path(__file__).with_name("db.sqlite3")),
        # Several processes write.
        "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 60},
    }
}
INSTALLED_APPS = [
    "contacts",
    "pilgrimage.django",
]
