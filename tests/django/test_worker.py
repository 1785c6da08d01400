"""Both commands find the tasks and run them as Django needs it."""

import subprocess
import sys

from django.test import SimpleTestCase
from pilgrimage import TaskFailedError
from probe import tasks
from support import MANAGE, TIMEOUT, environment, two_jobs_of_one_thread, worker


class Workers(SimpleTestCase):
    def check(self, *command):
        with worker(*command, "--queue", "probe") as process:
            first, second = two_jobs_of_one_thread()
            with self.assertRaisesRegex(TaskFailedError, "exceeded its timeout"):
                tasks.hang.submit().result(TIMEOUT)
            last = tasks.surroundings.submit().result(TIMEOUT)
        self.assertEqual((first["hooked"], last["hooked"]), ("surroundings", "surroundings"))
        self.assertEqual((first["cache_uses"], second["cache_uses"]), (1, 2))
        return first["process"] == process.pid

    def test_the_management_command_with_threads(self):
        self.assertTrue(self.check(*MANAGE))

    def test_the_command_of_the_package_with_processes(self):
        self.assertFalse(self.check("-m", "pilgrimage", "work", "pilgrimage.django:app", "--processes", "1"))

    def test_a_bad_setting_is_named(self):
        for setting, message in [({"URLS": "x"}, "not ['URLS']"), ({"QUEUE": "a b"}, "'a b'"), ({"OPTIONS": {"colour": 1}}, "colour")]:
            with self.subTest(message):
                ended = subprocess.run([sys.executable, *MANAGE], env=environment({"PILGRIMAGE": setting}), capture_output=True, text=True, timeout=TIMEOUT)
                self.assertRegex(ended.stderr.splitlines()[-1], "ImproperlyConfigured: the setting PILGRIMAGE")
                self.assertIn(message, ended.stderr.splitlines()[-1])
