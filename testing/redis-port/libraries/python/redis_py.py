from redis import Redis, Sentinel

from driver import ADDRESSES, HOST, MASTER, PASSWORD, PORT, Driver, work

if MASTER:
    client = Sentinel(ADDRESSES).master_for(MASTER, password=PASSWORD)
else:
    client = Redis(host=HOST, port=PORT, password=PASSWORD)


def example() -> None:
    with client.lock("example", timeout=60) as lock:
        work()
        lock.extend(60)


Driver(client.lock, example).serve()
