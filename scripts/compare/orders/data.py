"""The seeded data. It scales so that a customer has about 20 orders, and a SKU about 120."""

from datetime import datetime, timedelta
from random import Random
from typing import Any

import bson

Document = dict[str, Any]

FIRST_DATE = datetime(2024, 1, 1)
PERIOD_MS = 730 * 24 * 3600 * 1000
STATUSES = ("new", "paid", "shipped", "delivered", "returned")
COUNTRIES = 20


class Data:
    """Amounts are integer cents and dates are distinct, so every query has one correct result."""

    def __init__(self, orders: int) -> None:
        self.customer_count = orders // 20
        self.sku_count = orders // 40
        self._spacing = timedelta(milliseconds=PERIOD_MS // orders)
        rng = Random("orders")
        positions = list(range(orders))
        rng.shuffle(positions)
        self.orders = [bson.encode(self.order(rng, i, position)) for i, position in enumerate(positions)]

    def order(self, rng: Random, order_id: int, position: int) -> Document:
        """Returns a new order, whose date has the given position among all dates."""
        items: list[Document] = [
            {"sku": self.any_sku(rng), "quantity": rng.randint(1, 4), "price": rng.randint(100, 20_000)}
            for _ in range(rng.randint(1, 5))
        ]
        return {
            "_id": order_id,
            "customer": rng.randrange(self.customer_count),
            "date": self.date(position),
            "status": rng.choice(STATUSES),
            "total": sum(item["quantity"] * item["price"] for item in items),
            "items": items,
        }

    def date(self, position: int) -> datetime:
        return FIRST_DATE + position * self._spacing

    def any_order(self, rng: Random) -> Document:
        return bson.decode(rng.choice(self.orders))

    def any_sku(self, rng: Random) -> str:
        return _sku(rng.randrange(self.sku_count))

    def customers(self) -> list[Document]:
        rng = Random("customers")
        return [
            {
                "_id": i,
                "name": f"Customer {i}",
                "email": f"customer{i}@example.org",
                "country": f"country-{rng.randrange(COUNTRIES)}",
                "spent": 0,
            }
            for i in range(self.customer_count)
        ]

    def stock(self) -> list[Document]:
        return [{"_id": _sku(i), "available": 1_000_000} for i in range(self.sku_count)]


def _sku(number: int) -> str:
    return f"sku-{number:06}"
