"""APScheduler with its MongoDB job store."""

from datetime import datetime, timedelta

from apscheduler.jobstores.base import ConflictingIdError
from apscheduler.jobstores.mongodb import MongoDBJobStore
from apscheduler.schedulers.background import BackgroundScheduler

from steps import db_name, done, kill_node, raises, same, step, until, uri

runs = []


def record(name):
    runs.append(name)


def start():
    store = MongoDBJobStore(database=db_name, host=uri)
    scheduler = BackgroundScheduler(jobstores={"default": store}, job_defaults={"misfire_grace_time": None})
    scheduler.start()
    return scheduler


scheduler = start()


@step
def jobs_are_listed_by_next_run_time():
    for days in 2, 3, 1:
        scheduler.add_job(record, "date", [days], id=f"day{days}", run_date=datetime.now() + timedelta(days))
    scheduler.pause_job("day1")
    same([job.id for job in scheduler.get_jobs()], ["day2", "day3", "day1"])
    raises(ConflictingIdError, lambda: scheduler.add_job(record, args=[0], id="day2"))


@step
def an_interval_job_continues_after_a_node_is_killed():
    scheduler.add_job(record, "interval", ["tick"], id="tick", seconds=0.5)
    until("the first run", lambda: runs)
    kill_node()
    before = len(runs)
    until("more runs", lambda: len(runs) > before + 1)
    scheduler.remove_job("tick")


@step
def another_scheduler_runs_a_stored_job():
    scheduler.shutdown()
    second = start()
    second.modify_job("day3", next_run_time=datetime.now())
    until("the job's removal", lambda: 3 in runs and not second.get_job("day3"))
    same(runs.count(3), 1)


done()
