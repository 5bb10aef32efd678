import contextlib
import copy
import dataclasses
import json
import math
import pickle
import random
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import pytest
from conftest import ROOT

from impossibledb import Client, Int64, ObjectId, _codec, _connection, errors
from impossibledb import _messages_gen as wire
from impossibledb._ids import decode_id, encode_id, partition
from impossibledb._options import parse_url
from impossibledb._queries import timestamp_of
from impossibledb._values import Raw, pack, unpack

VECTORS = json.loads((ROOT / "testdata/wire/vectors.json").read_text())


def table(name):
    return [line.split("\t") for line in (ROOT / "testdata/doc" / name).read_text().split("\n") if line]


def from_vector(layout, value):
    layout = layout.rstrip("?").lstrip("*")
    if layout.startswith("[]"):
        return [from_vector(layout[2:], item) for item in value or []]
    if value is None:
        return b"" if layout == "bytes" else None
    if layout[0].isupper():
        message_type = getattr(wire, layout)
        return message_type(*map(from_vector, wire.LAYOUTS[message_type].split(), value.values()))
    if layout == "document":
        return unpack(bytes.fromhex(value)) if value else None
    if layout == "bytes" or (layout == "id" and value.startswith("f8")):
        return bytes.fromhex(value)
    if layout == "int64":
        return 2 * int(value) if int(value) >= 0 else -2 * int(value) - 1
    return int(value) if layout.startswith("uint") else value


def with_raw_documents(value):
    if isinstance(value, list):
        return [with_raw_documents(item) for item in value]
    if dataclasses.is_dataclass(value):
        return type(value)(*(with_raw_documents(getattr(value, f.name)) for f in dataclasses.fields(value)))
    return Raw(pack(value)) if isinstance(value, dict) else value


def test_message_vectors():
    vectors = [vector for vector in VECTORS["Messages"] if hasattr(wire, vector["Message"])]
    assert len(vectors) > 50
    for vector in vectors:
        message = from_vector(vector["Message"], vector["Value"])
        assert _codec.decode(type(message), bytes.fromhex(vector["Hex"])) == message, vector["Name"]
        assert _codec.encode(with_raw_documents(message)).hex() == vector["Hex"], vector["Name"]


def test_frame_and_partition_vectors():
    for v in VECTORS["Frames"]:
        if not v["Flags"]:
            frame = _connection.frame(v["Kind"], int(v["Request"]), bytes.fromhex(v["Body"]), v["Timeout"])
            assert frame.hex() == v["Hex"]
    for v in VECTORS["Partitions"]:
        assert partition(v["Collection"], v["Separator"], from_vector("id", v["ID"]), v["Partitions"]) == v["Partition"]


def test_older_and_newer_messages():
    assert _codec.decode(wire.Error, pack([300])) == wire.Error(300)
    assert _codec.decode(wire.RequestID, pack([1, bytes(16), "later"])) == wire.RequestID(1)


@pytest.mark.parametrize("data", ["", "c0", "80", "91c1", "9001", "93", "91a5ab", "ddffffffff", "91a0", "91" * 5000])
@pytest.mark.parametrize("suffix", ["", "d30000000000000001c0c0c0c0"])  # it selects the other decoder
def test_malformed_messages(data, suffix):
    with pytest.raises(ValueError):
        _codec.decode(wire.Error, bytes.fromhex(data + suffix))


def test_fuzzed_messages_decode_or_raise_value_error():
    rng = random.Random(1)
    vectors = [vector for vector in VECTORS["Messages"] if hasattr(wire, vector["Message"])]
    for vector in rng.choices(vectors, k=5000):
        data = bytearray.fromhex(vector["Hex"])
        data[rng.randrange(len(data))] = rng.randrange(256)
        with contextlib.suppress(ValueError):
            _codec.decode(getattr(wire, vector["Message"]), bytes(data))


def test_stored_values_survive():
    for text, encoded, *_ in table("values.tsv") + table("form2.tsv"):
        value = unpack(bytes.fromhex(encoded))
        assert pack(value).hex() == pack(copy.deepcopy(value)).hex() == encoded, text
        if "$" not in text:
            assert value == json.loads(text)
        elif text.startswith('{"$numberDecimal"'):
            assert str(value) == json.loads(text)["$numberDecimal"]


def test_id_vectors():
    rows = [row for row in table("form2.tsv") if row[-1].startswith("f8") and row[0] != "null"]
    assert len(rows) > 80
    for text, encoded, *_, key in rows:
        assert encode_id(unpack(bytes.fromhex(encoded))).hex() == key, text
        if key != "f818":
            assert encode_id(decode_id(bytes.fromhex(key))).hex() == key, text


def random_value(rng, depth=0):
    makers = [
        lambda: rng.randrange(-(2**63), 2**63) >> rng.randrange(64),
        lambda: rng.uniform(-1, 1) * 10.0 ** rng.randrange(-300, 300),
        lambda: Decimal(f"{rng.randrange(-(10**34) + 1, 10**34)}E{rng.randrange(-40, 40)}"),
        lambda: "".join(rng.choices("a\x00é😀", k=rng.randrange(1, 40))),
        lambda: rng.randbytes(rng.randrange(300)),
        lambda: datetime(1, 1, 1, tzinfo=timezone.utc) + timedelta(microseconds=rng.randrange(3 * 10**17)),
        lambda: UUID(bytes=rng.randbytes(16)),
        lambda: ObjectId(rng.randbytes(12)),
        lambda: {f"k{n}": [random_value(rng, depth + 1), None, True] for n in range(rng.randrange(20 >> 2 * depth))},
    ]
    return rng.choice(makers if depth < 2 else makers[:-1])()


def test_random_values_survive():
    rng = random.Random(2)
    for _ in range(1000):
        value = random_value(rng)
        assert unpack(pack(value)) == value
        assert decode_id(encode_id(value)) == value


def test_canonical_forms():
    assert pack(-0.0) == pack(0.0)
    assert pack(-math.nan).hex() == "cb7ff8000000000000"
    assert pack(Int64(5)).hex() == "d30000000000000005"
    assert pack(datetime(1970, 1, 1, 1, tzinfo=timezone(timedelta(hours=1)))).hex() == "c70cff" + "00" * 12


def test_values_that_cannot_be_stored():
    cycle = []
    cycle.append(cycle)
    for value in [2**64, Decimal("1." + "1" * 34), Decimal("1E7000"), datetime(2026, 1, 1), {1: 2}, "\ud800", object()]:
        with pytest.raises(errors.InvalidRequestError):
            pack(value)
    with pytest.raises(errors.LimitError):
        pack(cycle)
    for id in ["", None, [1], "\ud800"]:
        with pytest.raises(errors.InvalidRequestError):
            encode_id(id)


def test_errors_can_be_pickled():
    error = pickle.loads(pickle.dumps(errors._from_response(wire.Error(300, "changed", version=9))))
    assert (type(error), error.code, error.version, str(error)) == (errors.VersionConflictError, 300, 9, "changed")


def test_time_before_1970_is_named():
    with pytest.raises(errors.InvalidRequestError, match="a date with a time zone.*after 1970"):
        timestamp_of(datetime(1969, 1, 1, tzinfo=timezone.utc))


def test_url():
    options = parse_url("idb://a%40b@one,[::1]:1/?timeout=1m30.5s&silence=250ms&tls=true&password_file=p&connections=1")
    assert (options.user, options.addresses) == ("a@b", ["one", "[::1]:1"])
    assert (options.timeout, options.silence, options.tls, options.password_file) == (90.5, 0.25, True, "p")


@pytest.mark.parametrize(
    "url",
    [
        *[
            "mongodb://u:secret@h",
            "idb://u:secret@h:0",
            "u:secret@h?password_file=p",
            "h?token=secret&token_file=t",
            "u:secret@secret@h",
            "u:1?secret@h",
            "idb://u:a/secret?@h",
            "h?password=secret",
            "idb://u@h",
        ],
        *["idb://", "idb://h:0", "idb://h:x", "idb://h/db", "::1"],
        *["h?timeout=5", "h?timeout=-1s", "h?silence=0s", "h?tls=maybe", "h?connections=2", "h?tls_key=k"],
    ],
)
def test_bad_urls(url):
    with pytest.raises(errors.ConfigurationError) as caught:
        Client(url)
    assert "secret" not in str(caught.value)


def test_fuzzed_urls_parse_or_are_rejected():
    rng = random.Random(3)
    for _ in range(3000):
        with contextlib.suppress(errors.ConfigurationError):
            parse_url("".join(rng.choices([*"h:@/?[],%=&.1sé ", "idb://", "timeout="], k=rng.randrange(12))))
