"""These tests need no node and no worker: `python manage.py test contacts`."""

from datetime import timedelta
from unittest import mock

from django.core import mail
from django.core.files.uploadedfile import SimpleUploadedFile
from django.test import TestCase
from django.utils import timezone
from pilgrimage.django import app

from . import tasks
from .models import Contact

ADA = {"email": "ada@example.com", "name": "Ada"}


class ContactTests(TestCase):
    def setUp(self) -> None:
        self.jobs = self.enterContext(app.testing())

    def subscribe(self) -> None:
        self.client.post("/contacts", ADA)
        self.jobs.drain()

    def test_a_new_contact_is_welcomed_once(self) -> None:
        self.subscribe()
        self.subscribe()
        self.assertEqual([(message.to, message.body) for message in mail.outbox], [(["ada@example.com"], "Hello, Ada!")])

    def test_a_mail_is_retried(self) -> None:
        with mock.patch.object(tasks, "send_mail", side_effect=[OSError, OSError, 1]) as send, self.assertLogs():
            self.subscribe()
        self.assertEqual((send.call_count, Contact.objects.get().unreachable_since), (3, None))

    def test_a_contact_whose_mail_keeps_failing_is_marked(self) -> None:
        with mock.patch.object(tasks, "send_mail", side_effect=OSError) as send, self.assertLogs():
            self.subscribe()
        self.assertEqual(send.call_count, 6)
        self.assertIsNotNone(Contact.objects.get().unreachable_since)

    def test_the_valid_rows_of_an_import_are_exported(self) -> None:
        file = SimpleUploadedFile("list.csv", b"bob@example.com,Bob\nnonsense,Eve\nada@example.com,Ada\nbob@example.com,Rob\n")
        self.client.post("/imports", {"file": file})
        url = self.client.post("/exports")["Location"]
        self.jobs.drain()
        self.assertEqual(self.client.get(url).content, b"ada@example.com,Ada\r\nbob@example.com,Bob\r\n")

    def test_contacts_are_pruned_after_a_month_of_being_unreachable(self) -> None:
        for days in (29, 31):
            Contact.objects.create(email=f"{days}@example.com", unreachable_since=timezone.now() - timedelta(days=days))
        tasks.prune()
        self.assertEqual(Contact.objects.get().email, "29@example.com")
