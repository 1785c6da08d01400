"""`django.tasks` behaves in the same way under `app.testing()` and with a node and a worker."""

import smtplib
from datetime import timedelta
from uuid import uuid4

from asgiref.sync import sync_to_async
from django.tasks import TaskResultStatus, default_task_backend, signals, task
from django.tasks.exceptions import (
    InvalidTask,
    TaskResultDoesNotExist,
    TaskResultMismatch,
)
from django.test import SimpleTestCase, TestCase, override_settings
from django.utils import timezone
from pilgrimage.django import app
from probe import tasks
from support import MANAGE, TIMEOUT, finished, worker


def größe():
    pass


class Behaviours:
    def test_a_result_has_the_arguments_the_value_and_the_times(self):
        result = tasks.echo.enqueue((1, b"two"), args=None)
        self.assertEqual((result.status, result.attempts), (TaskResultStatus.READY, 0))
        result = tasks.echo.get_result(self.finished(result).id)
        self.assertEqual((result.args, result.kwargs, result.return_value), ([[1, "two"]], {"args": None}, [[[1, "two"]], {"args": None}]))
        self.assertEqual((result.task, result.attempts, result.errors), (tasks.echo, 1, []))
        self.assertTrue(all(map(timezone.is_aware, (result.enqueued_at, result.started_at, result.finished_at))))

    def test_a_failure_is_final_and_keeps_its_class_and_traceback(self):
        result = self.finished(tasks.refuse.enqueue("ada@example.com"))
        self.assertEqual((result.status, result.attempts, [error.exception_class for error in result.errors]), (TaskResultStatus.FAILED, 1, [smtplib.SMTPDataError]))
        self.assertIn("in refuse", result.errors[0].traceback)

    async def test_a_coroutine_gets_its_context_on_the_chosen_queue(self):
        result = await tasks.introspect.using(queue_name="mail").aenqueue(number=7)
        await sync_to_async(self.finished)(result)
        result = await tasks.introspect.aget_result(result.id)
        self.assertEqual(result.return_value, {"id": result.id, "attempt": 1, "status": "RUNNING", "queue": "mail", "number": 7})
        self.assertEqual((result.task.queue_name, result.id.split(":")[0]), ("mail", "mail"))

    def test_a_priority_chooses_one_of_four_topics_and_stays_in_the_result(self):
        for priority, topic in [(51, "mail.critical"), (50, "mail.high"), (0, "mail"), (-1, "mail.low")]:
            with self.subTest(priority):
                id = self.finished(tasks.echo.using(priority=priority, queue_name="mail").enqueue(1)).id
                result = tasks.echo.get_result(id)
                self.assertEqual((id.split(":")[0], result.task.priority, result.task.queue_name, result.return_value), (topic, priority, "mail", [[1], {}]))

    def test_only_a_task_of_the_app_can_spawn(self):
        self.assertEqual(tasks.split.submit(3).result(TIMEOUT), [0, 1, 2])
        self.assertIn("declare it with app.task", self.finished(tasks.cannot_split.enqueue()).errors[0].traceback)

    def test_a_backend_without_a_list_of_queues_works_those_of_its_tasks(self):
        self.assertEqual(self.finished(tasks.report.enqueue()).return_value, "report")

    def test_a_value_that_cannot_be_stored_leaves_the_task_successful(self):
        result = self.finished(tasks.unstorable.enqueue())
        self.assertEqual((result.status, result.return_value), (TaskResultStatus.SUCCESSFUL, None))
        self.assertIn("cannot be encoded", result.errors[0].traceback)

    def test_a_time_in_the_past_is_due(self):
        self.assertEqual(self.finished(tasks.echo.using(run_after=timezone.now() - timedelta(days=1)).enqueue()).return_value, [[], {}])

    def test_only_the_id_of_a_job_of_this_task_has_a_result(self):
        ours = tasks.surroundings.options(delay="1d").submit()
        for id in ("", "nonsense", "probe:nonsense", "../topics:0:0:0", "probe:0:999999:1", "absent:0:0:1", ours.id):
            with self.subTest(id), self.assertRaises(TaskResultDoesNotExist):
                default_task_backend.get_result(id)
        ours.cancel()
        with self.assertRaises(TaskResultMismatch):
            tasks.refuse.get_result(self.finished(tasks.echo.enqueue()).id)


class WithWorker(Behaviours, SimpleTestCase):
    finished = staticmethod(finished)

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.enterClassContext(worker(*MANAGE))

    def test_a_job_waits_until_run_after_and_fails_if_it_is_cancelled(self):
        for use_tz in (True, False):
            with self.subTest(use_tz), override_settings(USE_TZ=use_tz, TIME_ZONE="Asia/Tokyo"):
                due = timezone.now() + timedelta(hours=1)
                result = tasks.echo.using(run_after=due).enqueue()
                self.assertAlmostEqual(app.client.jobs("probe").get(result.id).due / 1000, due.timestamp(), delta=1)
                result.refresh()
                self.assertEqual((result.status, timezone.is_aware(result.enqueued_at)), (TaskResultStatus.READY, use_tz))
                app.client.jobs("probe").cancel(result.id)
                self.assertEqual([error.traceback for error in finished(result).errors], ["the job is cancelled"])


class WithoutNode(Behaviours, TestCase):
    def setUp(self):
        self.jobs = self.enterContext(app.testing())

    def finished(self, result):
        self.jobs.drain()
        result.refresh()
        return result

    def test_djangos_signals_are_sent(self):
        sent = []

        def receive(signal, task_result, **_):
            sent.append((signal, task_result.status))

        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(receive)
            self.addCleanup(signal.disconnect, receive)
        self.finished(tasks.echo.enqueue())
        self.finished(tasks.refuse.enqueue("ada"))
        begun = [(signals.task_enqueued, "READY"), (signals.task_started, "RUNNING")]
        self.assertEqual(sent, [*begun, (signals.task_finished, "SUCCESSFUL"), *begun, (signals.task_finished, "FAILED")])

    def test_what_no_worker_could_run_is_refused_at_the_caller(self):
        for error, message, call in [
            (TypeError, "refuse.*'address'", tasks.refuse.enqueue),
            (TypeError, "echo.*UUID", lambda: tasks.echo.enqueue(uuid4())),
            (InvalidTask, "priority", lambda: tasks.echo.using(priority=101)),
            (InvalidTask, "'other'", lambda: tasks.echo.using(queue_name="other")),
            (InvalidTask, "list it in the backend's QUEUES", lambda: tasks.report.using(queue_name="other")),
            (InvalidTask, "declared for the backend 'immediate'", lambda: tasks.elsewhere.using(backend="default")),
            (InvalidTask, "größe", lambda: task(größe)),
        ]:
            with self.subTest(message), self.assertRaisesRegex(error, message):
                call()
        self.assertEqual(len(self.jobs), 0)
