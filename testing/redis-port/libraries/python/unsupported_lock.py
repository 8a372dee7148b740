from redis import Redis
from redis_lock import Lock

from driver import HOST, PASSWORD, PORT

with Lock(Redis(host=HOST, port=PORT, password=PASSWORD), "job", expire=60):
    pass
