"""Races in Django's libraries, in RQ and in a lock. Each scenario is correct with `twin=True`.

This file does not import Crosswind: races.py explores the scenarios, and races_by_stress.py runs them without it.
"""

import contextlib
import functools
import importlib
import time
from datetime import timedelta
from decimal import Decimal
from types import SimpleNamespace

import redis

CALLBACK = "https://shop.example/back"
# Oscar's apps have the most tables, so they are made only for its scenarios.
SMALL_APPS = ("auth", "contenttypes", "sites", "oauth2_provider", "constance", "race_app")


@functools.cache
def configure():
    import django
    import oscar
    from django.conf import settings

    defaults = vars(importlib.import_module("oscar.defaults"))
    settings.configure(
        INSTALLED_APPS=[*oscar.INSTALLED_APPS, "oauth2_provider", "constance", "race_app"],
        DATABASES={
            "default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres"}
        },
        CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache"}},
        CONSTANCE_BACKEND="constance.backends.database.DatabaseBackend",
        CONSTANCE_CONFIG={"MOTTO": ("default", "")},
        HAYSTACK_CONNECTIONS={"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}},
        OAUTH2_PROVIDER={"PKCE_REQUIRED": False},
        ALLOWED_HOSTS=["testserver"],
        ROOT_URLCONF="oauth2_provider.urls",
        SECRET_KEY="findings",
        SITE_ID=1,
        TIME_ZONE="UTC",
        **{name: defaults[name] for name in defaults if name.startswith("OSCAR_")},
    )
    django.setup()


def use(app, *, oscar=False):
    """Point Django at the app's servers, make missing tables, and return the models by their names."""
    from django.apps import apps
    from django.conf import settings
    from django.core.cache import caches
    from django.db import connection

    configure()
    db = app.address("db")
    connection.close()
    settings.DATABASES["default"].update(HOST=db.host, PORT=db.port)
    settings.CACHES["default"]["LOCATION"] = f"redis://{app.address('redis')}"
    with contextlib.suppress(AttributeError):
        del caches["default"]
    models = [model for model in apps.get_models() if oscar or model._meta.app_label in SMALL_APPS]
    if not connection.introspection.table_names():
        with connection.schema_editor() as schema:
            for model in models:
                if model._meta.managed and not model._meta.proxy:
                    schema.create_model(model)
        apps.get_model("sites.Site").objects.create(pk=1)
    return SimpleNamespace(**{model.__name__: model.objects for model in models if hasattr(model, "objects")})


def request(work, holding=None):
    """Return an actor that closes its connections, as Django does after a request. holding: a row to lock"""
    from django.core.cache import caches
    from django.db import connection, transaction

    def actor():
        try:
            if holding is None:
                return work()
            with transaction.atomic():
                type(holding).objects.select_for_update().get(pk=holding.pk)
                return work()
        finally:
            connection.close()
            with contextlib.suppress(AttributeError):
                del caches["default"]

    return actor


def oauth(app, key, twin):
    from django.test import Client
    from django.utils import timezone

    rows = use(app)
    user = rows.User.create(username=key)
    shop = rows.Application.create(
        client_type="public",
        authorization_grant_type="authorization-code",
        redirect_uris=CALLBACK,
        hash_client_secret=False,
    )
    expires = timezone.now() + timedelta(hours=1)
    rows.Grant.create(
        code=key, application=shop, user=user, redirect_uri=CALLBACK, expires=expires, scope="read"
    )
    form = {
        "grant_type": "authorization_code",
        "client_id": shop.client_id,
        "code": key,
        "redirect_uri": CALLBACK,
    }
    exchange = request(
        lambda: Client(raise_request_exception=False).post("/token/", form).status_code,
        shop if twin else None,
    )
    statuses = sorted(app.together(exchange, exchange))
    tokens = rows.AccessToken.filter(user=user).count()
    assert tokens == 1, f"one code gave {tokens} access tokens, with the statuses {statuses}"


def _two_checkouts(app, rows, key, twin, in_stock):
    """Let two customers order one product. Return the orders that were placed."""
    from oscar.core.loading import get_class

    strategy = get_class("partner.strategy", "Default")
    free = get_class("shipping.methods", "Free")()
    book = rows.Product.create(title=key, product_class=rows.ProductClass.create(name=key))
    record = rows.StockRecord.create(
        product=book, partner=rows.Partner.create(name=key), price=Decimal(20), num_in_stock=in_stock
    )

    def check_out(basket_id):
        basket = rows.Basket.get(pk=basket_id)
        basket.strategy = strategy()
        get_class("offer.applicator", "Applicator")().apply(basket)
        [line] = basket.all_lines()
        is_permitted, _ = line.purchase_info.availability.is_purchase_permitted(line.quantity)
        if not is_permitted:  # as Oscar's checkout does before it places an order
            return None
        shipping = free.calculate(basket)
        total = get_class("checkout.calculators", "OrderTotalCalculator")().calculate(basket, shipping)
        return get_class("order.utils", "OrderCreator")().place_order(basket, total, free, shipping)

    customers = []
    for _ in range(2):
        basket = rows.Basket.create()
        basket.strategy = strategy()
        basket.add_product(book)
        customers.append(request(functools.partial(check_out, basket.pk), record if twin else None))
    return [order for order in app.together(*customers) if order]


def oscar_stock(app, key, twin):
    orders = _two_checkouts(app, use(app, oscar=True), key, twin, in_stock=1)
    assert len(orders) == 1, f"the last item was sold {len(orders)} times"


def oscar_offer(app, key, twin):
    rows = use(app, oscar=True)
    rows.ConditionalOffer.update(status="Suspended")  # those of earlier trials
    anything = rows.Range.create(name=key, includes_all_products=True)
    rows.ConditionalOffer.create(
        name=key,
        offer_type="Site",
        condition=rows.Condition.create(range=anything, type="Count", value=1),
        benefit=rows.Benefit.create(range=anything, type="Absolute", value=5),
        max_global_applications=1,
    )
    cheaper = sum(order.total_incl_tax < 20 for order in _two_checkouts(app, rows, key, twin, in_stock=10))
    assert cheaper == 1, f"an offer for one order was applied to {cheaper}"


def treebeard(app, key, twin):
    from django.db import IntegrityError

    rows = use(app)
    rows.Chapter.add_root({})

    def add():
        try:
            return rows.Chapter.add_root({}).path
        except IntegrityError:
            return None

    actor = request(add, rows.Tenant.create() if twin else None)
    assert all(app.together(actor, actor)), "add_root raised IntegrityError"


def mptt(app, key, twin):
    comments = use(app).Comment
    thread = comments.create()
    reply = request(lambda: comments.create(parent=comments.get(pk=thread.pk)), thread if twin else None)
    app.together(reply, reply)
    bounds = sorted(sum(comments.filter(tree_id=thread.tree_id).values_list("lft", "rght"), ()))
    assert bounds == list(range(1, 7)), f"the tree is corrupt: its bounds are {bounds}"


def constance(app, key, twin):
    rows = use(app)
    from constance import config

    rows.Constance.all().delete()
    if twin:
        config.MOTTO = "stored"
    app.together(request(lambda: config.MOTTO), request(lambda: setattr(config, "MOTTO", key)))
    assert key == config.MOTTO, "a read has undone the write"


def hierarkey(app, key, twin):
    from django.db import transaction

    tenants = use(app).Tenant
    tenant = tenants.create()
    tenant.options.plan = "free"
    tenant.options.flush()

    def plan():
        return tenants.get(pk=tenant.pk).options.plan

    @transaction.atomic
    def upgrade():
        tenants.get(pk=tenant.pk).options.plan = "paid"

    row = tenant if twin else None
    app.together(request(plan, row), request(upgrade, row))
    assert plan() == "paid", "the cache keeps the old setting"


def throttle(app, key, twin):
    rows = use(app)
    from rest_framework.throttling import AnonRateThrottle

    class OnceAnHour(AnonRateThrottle):
        rate = "1/hour"

        def get_cache_key(self, request, view):
            return key

    call = request(lambda: OnceAnHour().allow_request(None, None), rows.Tenant.create() if twin else None)
    passed = sum(app.together(call, call))
    assert passed == 1, f"{passed} requests passed a limit of 1"


def redis_at(app, *, direct=False):
    address = app.address("redis", direct=direct)
    return redis.Redis(address.host, address.port)


def lock(app, key, twin):
    def is_taken(db):
        if twin:
            return db.set(f"{key}/lock", "held", nx=True)
        return db.get(f"{key}/lock") is None and db.set(f"{key}/lock", "held")

    def acquire(db):
        # A search is incomplete if an actor never gives up, because it cannot try what happens then.
        for _ in range(3):
            if is_taken(db):
                return True
            time.sleep(0.005)
        return False

    def deposit():
        with redis_at(app) as db:
            if not acquire(db):
                return 0
            db.set(key, int(db.get(key) or 0) + 10)
            db.delete(f"{key}/lock")
            return 10

    amounts = app.together(deposit, deposit)
    with redis_at(app, direct=True) as db:
        assert int(db.get(key)) == sum(amounts), "a deposit is lost"


def rq(app, key, twin):
    """The twin is the same scenario with RQ 3.1.0."""
    from rq import Queue

    def enqueue():
        with redis_at(app) as db:
            queue = Queue(connection=db)
            first = queue.enqueue("os.getpid", job_id=f"{key}-first")
            queue.enqueue("os.mkdir", str(app.directory / key), depends_on=first, job_id=f"{key}-second")

    app.together(enqueue)
    deadline_s = time.monotonic() + 3
    while not (app.directory / key).exists():
        assert time.monotonic() < deadline_s, "the dependent job does not run"
        time.sleep(0.01)


# {name: (scenario, what its failure says)}
CASES = {
    scenario.__name__: (scenario, said)
    for scenario, said in (
        (oauth, "one code gave 2 access tokens"),
        (oscar_stock, "the last item was sold 2 times"),
        (oscar_offer, "an offer for one order was applied to 2"),
        (treebeard, "add_root raised IntegrityError"),
        (mptt, "the tree is corrupt"),
        (constance, "a read has undone the write"),
        (hierarkey, "the cache keeps the old setting"),
        (throttle, "2 requests passed a limit of 1"),
        (lock, "a deposit is lost"),
        (rq, "the dependent job does not run"),
    )
}
# The arguments of Python that start RQ's worker. It lacks the address of Redis.
RQ_WORKER = ["-c", "import rq.cli; rq.cli.main()", "worker", "--worker-class", "rq.SimpleWorker", "--url"]
