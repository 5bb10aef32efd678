"""Beanie: documents, links, views, text search, time series and a transaction."""

from datetime import datetime
from typing import Annotated

import pymongo
from beanie import Document, Indexed, Link, TimeSeriesConfig, View, init_beanie
from beanie.operators import Inc, Text

from steps import db_name, done, kill_node, same, step, uri

client = pymongo.AsyncMongoClient(uri)
db = client[db_name]


class Maker(Document):
    name: Annotated[str, Indexed(unique=True)]


class Product(Document):
    name: Annotated[str, Indexed(index_type=pymongo.TEXT)]
    price: float
    maker: Link[Maker]


class Cheap(View):
    name: str

    class Settings:
        source = Product
        pipeline = [{"$match": {"price": {"$lt": 2}}}]


class Sample(Document):
    at: datetime

    class Settings:
        timeseries = TimeSeriesConfig(time_field="at")


@step
async def documents_views_and_a_restart():
    await init_beanie(db, document_models=[Maker, Product, Cheap])
    m = await Maker(name="m").insert()
    await Product.insert_many([Product(name=f"dark bar{i}", price=i, maker=m) for i in range(4)])
    await Product.find(Product.price > 2).update(Inc({Product.price: 1}))
    await init_beanie(db, document_models=[Maker, Product, Cheap], allow_index_dropping=True, recreate_views=True)
    same(await Cheap.count(), 2)


kill_node()


@step
async def fetch_links():
    same((await Product.find_one(Product.maker.name == "m", Product.price == 4, fetch_links=True)).name, "dark bar3")


@step
async def an_aborted_transaction_leaves_nothing():
    async with client.start_session() as session:
        await session.start_transaction()
        await Maker(name="gone").insert(session=session)
        same(await Maker.find(session=session).count(), 2)
        await session.abort_transaction()
    same(await Maker.count(), 1)


@step
async def text_search():
    same(await Product.find(Text("bar2")).count(), 1)


@step
async def time_series():
    await init_beanie(db, document_models=[Sample])
    await Sample.insert_many([Sample(at=datetime(2026, 1, day)) for day in (3, 1, 2)])
    found = await Sample.find(Sample.at > datetime(2026, 1, 1)).sort(+Sample.at).to_list()
    same([sample.at.day for sample in found], [2, 3])


done()
