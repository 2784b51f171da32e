"""Runs the migrations of a release in one tenant's database, and writes some rows.

django_tenant.py FOLDER PORT DATABASE contrib|wagtail old|new

The old release of `contrib` has only the first migration of Django's main applications.
"""

import sys
import uuid

folder, port, database, site, release = sys.argv[1:]
sys.path.insert(0, f"{folder}/{release}")

import django
import pymysql
from django.conf import settings

MAIN = ["contenttypes", "auth", "sessions", "admin", "sites"]
WAGTAIL = [".contrib.forms", ".contrib.redirects", ".embeds", ".users", ".documents", ".images", ".search", ".admin", ""]
APPS = {
    "contrib": ["django.contrib.flatpages", "django.contrib.redirects"],
    "wagtail": ["taggit"] + [f"wagtail{app}" for app in WAGTAIL],
}

pymysql.install_as_MySQLdb()
settings.configure(
    SECRET_KEY="test",
    STATIC_URL="/static/",
    DATABASES={
        "default": dict(ENGINE="django.db.backends.mysql", NAME=database, USER="dm", PASSWORD="dm", HOST="127.0.0.1", PORT=port)
    },
    INSTALLED_APPS=[f"django.contrib.{app}" for app in MAIN] + APPS[site],
)
django.setup()

from django.contrib.auth.models import Group, Permission, User
from django.contrib.sessions.backends.db import SessionStore
from django.core.management import call_command
from django.db import connection
from django.db.migrations.executor import MigrationExecutor
from django.utils import timezone

if (site, release) == ("contrib", "old"):
    MigrationExecutor(connection).migrate([(app, "0001_initial") for app in MAIN])
else:
    call_command("migrate", verbosity=0)

name = f"{database}-{uuid.uuid4().hex[:8]}"
user = User.objects.create(username=name, last_login=timezone.now())
user.groups.add(Group.objects.create(name=name))
user.user_permissions.set(Permission.objects.order_by("id")[:3])
SessionStore().create()

if site == "wagtail":
    from wagtail.models import Page

    page = Page.objects.get(depth=2).add_child(instance=Page(title=name, owner=user, live=False))
    page.save_revision(user=user, log_action=True).publish()
