"""Django's ORM in forked workers. Each service here checks that a name is free, and then takes it."""

import os
from socketserver import ForkingMixIn
from wsgiref.simple_server import WSGIServer, make_server

import django
from django.conf import settings
from django.db import models

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}})
django.setup()


class Name(models.Model):
    name = models.TextField()

    class Meta:
        app_label = "app"
        db_table = "names"


def create(request, respond):
    is_taken = Name.objects.filter(name="hunter").exists()  # CHECK
    if not is_taken:
        Name.objects.create(name="hunter")  # WRITE
    respond("409 Conflict" if is_taken else "201 Created", [])
    return []


class Server(ForkingMixIn, WSGIServer):
    pass


make_server(os.environ["HOST"], int(os.environ["PORT"]), create, Server).serve_forever()
