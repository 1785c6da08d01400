#!/usr/bin/env python3
"""The Django app of src/docs/tasks.md: a mailing list that welcomes, imports, exports and prunes its contacts.

To try it with Python 3.15 or later, run these commands here, and open http://localhost:8000:

    pip install ../../sdk/python django
    pilgrimage start &
    python manage.py migrate
    python manage.py work --processes 2 --reload &
    python manage.py runserver
"""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
    execute_from_command_line()
