"""`manage.py work` is `python -m pilgrimage work` for the project's app."""

from typing import Any

from django.core.management.base import BaseCommand, CommandParser

from ...._command import add_options, run


class Command(BaseCommand):
    help = "Runs the jobs of the tasks that the installed apps declare in their modules `tasks`."

    def add_arguments(self, parser: CommandParser) -> None:
        add_options(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        run("pilgrimage.django:app", options)
