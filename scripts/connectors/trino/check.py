"""Trino's MongoDB connector: discovery of collections, SQL queries, and statements that write."""

import os
import tempfile
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from urllib.request import urlopen

import trino
from bson import Decimal128, ObjectId
from pymongo import MongoClient

from jvm import java_options, start_server
from steps import db_name, done, kill_node, same, step, until, uri

installation = Path("bin/conda/trino").resolve()
port = os.environ["CHECK_PORT"]
os.chdir(tempfile.mkdtemp())
Path("plugin").mkdir()
Path("plugin/mongodb").symlink_to(installation / "opt/trino-server/plugin/mongodb")  # the others take long to load
Path("etc/catalog").mkdir(parents=True)
Path("etc/catalog/idb.properties").write_text(f"connector.name=mongodb\nmongodb.connection-url={uri}\n")
Path("etc/config.properties").write_text(f"""
node.environment=check
node.bind-ip=127.0.0.1
node.internal-address=127.0.0.1
http-server.http.port={port}
discovery.uri=http://127.0.0.1:{port}
web-ui.enabled=false
log.levels-file=etc/log.properties
""")
Path("etc/log.properties").write_text("Bootstrap=ERROR\nio=ERROR\norg=ERROR\n")
java = [f"{installation}/bin/java", *java_options(uri), "-Xmx2G", "-Dconfig=etc/config.properties"]
java.append("-Djdk.attach.allowAttachSelf=true")  # as in Trino's own jvm.config
server = start_server(*java, "-cp", f"{installation}/opt/trino-server/lib/*", "io.trino.server.TrinoServer")
connection = trino.dbapi.connect("127.0.0.1", int(port), user="check", catalog="idb", schema=db_name)

db = MongoClient(uri).get_database()
ada, bob = ObjectId(), ObjectId()
db.customers.insert_many(
    [
        {"_id": ada, "name": "Ada", "address": {"city": "London"}},
        {"_id": bob, "name": "Bob", "address": {"city": "Oslo"}},
    ]
)
db.orders.insert_many(
    {
        "_id": n,
        "customer": [ada, bob][n % 2],
        "total": Decimal128(f"{n}.50"),
        "day": datetime(2026, 1, n),
        "tags": ["a"],
    }
    for n in range(1, 7)
)
db.orders.create_index("day")


def sql(statement):
    return connection.cursor().execute(statement).fetchall()


def ready():
    assert server.poll() is None, "Trino has exited"
    try:
        with urlopen(f"http://127.0.0.1:{port}/v1/info", timeout=60) as response:
            return b'"starting":false' in response.read()
    except OSError:
        return False


@step
def collections_and_their_types_are_found():
    until("Trino", ready, seconds=120)
    same(sql("SHOW SCHEMAS"), [["information_schema"], [db_name]])
    same(sql("SHOW TABLES"), [["customers"], ["orders"]])
    types = [column[1] for column in sql("DESCRIBE orders")]
    same(types, ["bigint", "ObjectId", "decimal(3,2)", "timestamp(3)", "array(varchar)"])


@step
def queries_filter_join_and_group():
    same(sql(f"SELECT name FROM customers WHERE _id = ObjectId('{bob}')"), [["Bob"]])
    same(sql("SELECT count(*) FROM orders CROSS JOIN UNNEST(tags) WHERE _id IN (1, 2, 9)"), [[2]])
    totals = sql("""SELECT c.address.city, sum(o.total) FROM orders o JOIN customers c ON o.customer = c._id
        WHERE o.day >= TIMESTAMP '2026-01-03' GROUP BY 1 ORDER BY 1""")
    same(totals, [["London", Decimal("11.00")], ["Oslo", Decimal("9.00")]])


@step
def a_native_filter_is_passed_through():
    query = f"""idb.system.query(database => '{db_name}', collection => 'customers', filter => '{{name: /^A/}}')"""
    same(sql(f"SELECT name FROM TABLE({query})"), [["Ada"]])


kill_node()


@step
def statements_create_change_and_drop_a_table():
    sql("CREATE TABLE report AS SELECT name, address.city FROM customers")
    sql("INSERT INTO report VALUES ('Cy', 'Rome')")
    sql("DELETE FROM report WHERE name = 'Bob'")
    sql("ALTER TABLE report RENAME COLUMN city TO town")
    sql("ALTER TABLE report RENAME TO towns")
    got = list(db.towns.find({}, {"_id": 0}).sort("name"))
    same(got, [{"name": "Ada", "town": "London"}, {"name": "Cy", "town": "Rome"}])
    sql("DROP TABLE towns")
    same(sorted(db.list_collection_names()), ["_schema", "customers", "orders"])


server.kill()
server.wait()
done()
