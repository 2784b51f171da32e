"""Drives Wagtail, a CMS on Django, through its pages. tests/cases/applications/application.rs describes the arguments.

Wagtail has UUIDs in unique keys. This file is also the site's URL configuration, and an app with a UUID as its primary key.
"""

import json
import re
import sys
import uuid

folder, port, step, fixes = sys.argv[1:]
sys.path.insert(0, f"{folder}/{'old' if step == 'install' else 'new'}")

import django
import pymysql
from django.conf import settings

pymysql.install_as_MySQLdb()
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    STATIC_URL="/static/",
    TIME_ZONE="UTC",
    WAGTAIL_SITE_NAME="Site",
    WAGTAILADMIN_BASE_URL="http://site.test",
    EMAIL_BACKEND="django.core.mail.backends.dummy.EmailBackend",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    DATABASES={
        "default": dict(ENGINE="django.db.backends.mysql", NAME="django", USER="app", PASSWORD="app", HOST="127.0.0.1", PORT=port)
    },
    INSTALLED_APPS=[__name__, "taggit"]
    + [f"wagtail{app}" for app in (".users", ".documents", ".images", ".search", ".admin", "")]
    + [f"django.contrib.{app}" for app in ("auth", "contenttypes", "sessions", "messages", "staticfiles")],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {
                "context_processors": ["django.template.context_processors.request", "django.contrib.auth.context_processors.auth"]
            },
        }
    ],
)
for code in re.findall(r"settings\.py: `(.*?)`", fixes):
    exec(code)
for collation in re.findall(r"connections the collation of the columns, (\w+)", fixes):
    settings.DATABASES["default"]["OPTIONS"] = {"collation": collation}
if "search with LIKE" in fixes:
    settings.WAGTAILSEARCH_BACKENDS = {"default": {"BACKEND": "wagtail.search.backends.database.fallback"}}
django.setup()

from django.contrib.auth import authenticate
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import connection, models, transaction
from django.test import Client
from django.urls import include, path
from wagtail.models import Page, PageLogEntry, Workflow

urlpatterns = [path("admin/", include("wagtail.admin.urls")), path("", include("wagtail.urls"))]


class Order(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    customer = models.CharField(max_length=50)

    class Meta:
        db_table = "shop_order"


class Item(models.Model):
    order = models.ForeignKey(Order, models.CASCADE)
    price = models.DecimalField(max_digits=8, decimal_places=2)

    class Meta:
        db_table = "shop_item"


def key(n):
    return uuid.uuid5(uuid.NAMESPACE_OID, str(n))


def alice():
    return User.objects.get(username="alice")


def publish(title, **fields):
    page = Page.objects.get(depth=2).add_child(instance=Page(title=title, owner=alice(), live=False, **fields))
    page.save_revision(user=alice(), log_action=True).publish(user=alice())
    return Page.objects.get(pk=page.pk)


def write(numbers):
    for n in numbers:
        page = publish(f"{['Café', 'CAFE', 'Zürich', 'apple'][n % 4]} {n}", translation_key=key(n))
        Order.objects.create(id=key(n), customer=f"Customer {n % 3}").item_set.create(price=n)
    Workflow.objects.get().start(page, alice())


def visit(url):
    """The titles of the site's pages that an administrator sees at `url`."""
    client = Client()
    client.force_login(alice())
    response = client.get(f"/admin/{url}")
    client.logout()
    assert response.status_code == 200, response
    return sorted(title for title in Page.objects.values_list("title", flat=True) if title in response.content.decode())


def publish_and_delete():
    page = publish("News 🎉")
    page.delete()
    # The entries outlive the page, and would change the dashboard.
    PageLogEntry.objects.filter(label=page.title).delete()
    return page.title, page.live


def order_and_cancel():
    order = Order.objects.create(customer="Bob")
    order.item_set.create(price=1)
    return Order.objects.get(pk=order.pk).delete()


ACTIONS = {
    "log in": lambda: authenticate(username="ALICE", password="secret").pk,
    "dashboard": lambda: visit(""),
    "explorer": lambda: visit("pages/2/"),
    "editor": lambda: visit("pages/3/edit/"),
    "history": lambda: visit("pages/3/history/"),
    "search": lambda: visit("pages/search/?q=apple"),
    "workflow report": lambda: visit("reports/workflow/"),
    "aging pages": lambda: visit("reports/aging-pages/"),
    "page types": lambda: visit("reports/page-types-usage/"),
    "title filter": lambda: Page.objects.filter(title__icontains="cafe").count(),
    "translations": lambda: Page.objects.get(pk=3).get_translations(inclusive=True).get().title,
    "publish": publish_and_delete,
    "order by UUID": lambda: Order.objects.get(pk=key(11)).item_set.get().price,
    "revenue": lambda: list(Order.objects.values_list("customer").annotate(models.Sum("item__price")).order_by("customer")),
    "new order": order_and_cancel,
}


def outcome(name):
    connection.cursor().execute("SET @action = %s", [name])
    try:
        with transaction.atomic():
            result = repr(ACTIONS[name]())
            transaction.set_rollback(step == "try")
        return result
    except Exception as error:
        return f"error: {error!r}"


if step == "install":
    call_command("migrate", verbosity=0)
    with connection.schema_editor() as editor:
        editor.create_model(Order)
        editor.create_model(Item)
    User.objects.create_superuser("alice", "alice@site.test", "secret")
    write(range(10, 18))
elif step == "upgrade":
    call_command("migrate", verbosity=0)
    write(range(18, 26))
else:
    print(json.dumps({name: outcome(name) for name in ACTIONS}))
