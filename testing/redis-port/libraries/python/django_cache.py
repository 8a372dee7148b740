"""A cache of Django that is only for locks."""

from django.conf import settings
from django.core.cache import caches

from driver import ADDRESSES, HOST, MASTER, PASSWORD, PORT

if MASTER:
    location = f"redis://{MASTER}/0"
    options = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
        "SENTINELS": ADDRESSES,
        "PASSWORD": PASSWORD,
    }
else:
    location, options = f"redis://{HOST}:{PORT}/0", {"PASSWORD": PASSWORD}

settings.configure(
    CACHES={"locks": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": location, "OPTIONS": options}}
)
cache = caches["locks"]
