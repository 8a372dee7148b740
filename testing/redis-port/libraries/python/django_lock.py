from django_cache import cache

from driver import Driver, work


def example() -> None:
    # This lock has no TTL, so it cannot be extended.
    with cache.lock("example"):
        work()


Driver(cache.lock, example).serve()
