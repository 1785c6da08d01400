"""`on_commit` and `app.testing()` in Django's tests."""

from contextlib import suppress

from asgiref.sync import sync_to_async
from django.db import transaction
from django.test import TestCase, TransactionTestCase
from pilgrimage.django import app
from probe import tasks
from probe.models import Note


class Behaviours:
    def setUp(self):
        self.jobs = self.enterContext(app.testing())

    def texts(self):
        return [job.input["text"] for job in self.jobs]

    def test_a_job_is_submitted_when_the_outermost_block_ends(self):
        with transaction.atomic():
            with transaction.atomic():
                tasks.write.on_commit("inner")
            self.assertEqual(self.texts(), [])
        tasks.write.on_commit("outside")
        tasks.write.submit("later")
        self.assertEqual(self.texts(), ["inner", "outside", "later"])

    def test_a_rollback_drops_only_its_own_jobs(self):
        with transaction.atomic():
            tasks.write.on_commit("kept")
            with suppress(KeyError), transaction.atomic():
                tasks.write.on_commit("dropped")
                raise KeyError
        with suppress(KeyError), transaction.atomic():
            tasks.write.on_commit("dropped too")
            raise KeyError
        self.jobs.drain()
        self.assertEqual([note.text for note in Note.objects.all()], ["kept"])

    def test_a_coroutine_sees_the_rows_of_the_test(self):
        Note.objects.create(text="here")
        handle = tasks.count.submit()
        self.jobs.drain()
        self.assertEqual((handle.result(), Note.objects.count()), (1, 1))

    def test_a_database_error_fails_only_its_attempt(self):
        tasks.write_and_fail.submit()
        handle = tasks.duplicate.submit(Note.objects.create(text="first").id)
        tasks.write.submit("later")
        with self.assertLogs("pilgrimage"):
            self.jobs.drain()
        self.assertIn("IntegrityError", handle.get().last_error)
        self.assertEqual([note.text for note in Note.objects.order_by("id")], ["first", "before", "later", "dead"])

    async def test_an_async_test_is_told_how_to_drain(self):
        tasks.write.submit("async")
        with self.assertRaisesMessage(RuntimeError, "await sync_to_async(jobs.drain)()"):
            self.jobs.drain()
        await sync_to_async(self.jobs.drain)()
        self.assertEqual((await Note.objects.aget()).text, "async")


class InATransaction(Behaviours, TestCase):
    def test_a_captured_callback_submits_one_job(self):
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            tasks.write.on_commit("once")
        self.assertEqual(self.texts(), ["once"])


class WithRealCommits(Behaviours, TransactionTestCase):
    pass


class WithNode(TransactionTestCase):
    def test_only_a_committed_job_reaches_the_node(self):
        def stored():
            return [job.input["text"] for job in app.client.jobs("probe").list(key="commit")]

        write = tasks.write.options(key="commit", delay="1d")
        with suppress(KeyError), transaction.atomic():
            write.on_commit("dropped")
            raise KeyError
        with transaction.atomic():
            write.on_commit("kept")
        self.assertEqual(stored(), ["kept"])
