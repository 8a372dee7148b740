from django_cache import cache

cache.set("page", "text")
