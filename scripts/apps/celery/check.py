"""Celery with MongoDB as broker and result backend. Remote control uses a capped collection and a tailable cursor."""

from celery import Celery, chord
from celery.contrib.testing.worker import start_worker
from kombu import Connection

from steps import done, kill_node, same, step, until, uri

app = Celery("check", broker=uri, backend=uri)
app.conf.broker_transport_options = {"polling_interval": 0.1}


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@step
def a_queue_keeps_its_order():
    with Connection(uri) as connection:
        queue = connection.SimpleQueue("q")
        for n in range(20):
            queue.put(n)
        same([queue.get(timeout=30).payload for _ in range(20)], list(range(20)))


# On MongoDB too, a worker receives no broadcasts if their collection is empty when it starts.
app.control.broadcast("ping")

with start_worker(app, perform_ping_check=False, pool="solo", shutdown_timeout=60):

    @step
    def a_worker_runs_a_task():
        same(add.delay(2, 3).get(timeout=60, interval=0.1), 5)

    @step
    def the_worker_receives_a_broadcast():
        until("a reply to ping", lambda: app.control.ping(timeout=2, limit=1), seconds=30)

    kill_node()

    @step
    def the_same_worker_runs_a_chord():
        same(chord(add.s(n, n) for n in range(4))(total.s()).get(timeout=60, interval=0.1), 12)

    @step
    def the_worker_still_receives_broadcasts():
        until("a reply to ping", lambda: app.control.ping(timeout=2, limit=1), seconds=30)

    @step
    def cleanup_keeps_recent_results():
        app.backend.store_result("t1", {"n": 1}, "SUCCESS")
        app.backend.cleanup()
        same(app.AsyncResult("t1").get(timeout=30), {"n": 1})

    done()
