"""A restart of PostgreSQL fails no later job, although these tasks have no retries."""

import os
import shutil
import socket
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from django.test import SimpleTestCase
from probe import tasks
from support import MANAGE, TIMEOUT, two_jobs_of_one_thread, worker

INSTALL = Path(__file__).parents[2] / ".ci/install-conda"


class Restarts(SimpleTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # PostgreSQL refuses to run as root, and another user cannot read root's cache.
        cls.user = "nobody" if os.geteuid() == 0 else None
        cls.home = cls.enterClassContext(TemporaryDirectory())
        cls.programs = Path(subprocess.check_output([INSTALL, "postgresql", "postgresql=18.6"], env={**os.environ, "XDG_CACHE_HOME": cls.home}, text=True).strip())
        if cls.user:
            shutil.chown(cls.home, cls.user)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            cls.port = listener.getsockname()[1]
        cls.pg_ctl("initdb", "-o", "--username=probe --auth=trust --no-locale --encoding=UTF8 --no-sync")
        cls.addClassCleanup(cls.pg_ctl, "stop", "--mode=immediate")
        cls.pg_ctl("start", "-o", f"-h 127.0.0.1 -p {cls.port} -k ''")

    @classmethod
    def pg_ctl(cls, *arguments):
        subprocess.run([cls.programs / "pg_ctl", "--silent", "--pgdata=data", "--log=log", f"--timeout={TIMEOUT}", *arguments], cwd=cls.home, user=cls.user, check=True)

    def sessions(self, *flags, **settings):
        """Returns the sessions of two jobs of one thread."""
        database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": self.port, "USER": "probe", "NAME": "postgres", **settings}
        with worker(*MANAGE, "--queue", "probe", *flags, DATABASES={"default": database}):
            first, second = two_jobs_of_one_thread()
            self.pg_ctl("restart", "--mode=fast")
            self.assertNotEqual(tasks.surroundings.submit().result(TIMEOUT)["session"], second["session"])
            before = tasks.async_session.submit().result(TIMEOUT)
            self.pg_ctl("restart", "--mode=immediate")
            self.assertNotEqual(tasks.async_session.submit().result(TIMEOUT), before)
        self.assertNotIn(first["first_session"], (first["session"], second["session"]))
        return {first["session"], second["session"]}

    def test_with_a_connection_for_each_job(self):
        self.assertEqual(len(self.sessions()), 2)

    def test_with_a_persistent_connection(self):
        self.assertEqual(len(self.sessions(CONN_MAX_AGE=None)), 1)

    def test_with_a_persistent_connection_in_a_child_process(self):
        self.assertEqual(len(self.sessions("--processes", "1", CONN_MAX_AGE=600)), 1)

    def test_with_a_pool(self):
        self.sessions(OPTIONS={"pool": {"min_size": 2}})

    def test_with_a_pool_in_a_child_process(self):
        self.sessions("--processes", "1", OPTIONS={"pool": {"min_size": 2}})
