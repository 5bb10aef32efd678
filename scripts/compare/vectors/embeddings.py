"""Texts of SciFact and of cities, and their embeddings by all-MiniLM-L6-v2.

An embedding file has 384 little-endian 32-bit floats for each text. It is computed once, and then reused.
"""

import gzip
import json
import random
import re
import sys
from pathlib import Path

import numpy as np
import onnxruntime  # type: ignore[import-untyped]
from huggingface_hub import hf_hub_download
from numpy.typing import NDArray
from tokenizers import Padding, Tokenizer, Truncation

MODEL = "Xenova/all-MiniLM-L6-v2"
DIMENSIONS = 384
MAX_TOKENS = 256
BATCH = 16

Vectors = NDArray[np.float32]


def records(path: Path) -> list[dict[str, str]]:
    with path.open(encoding="utf-8") as lines:
        return [json.loads(line) for line in lines]


def abstracts(scifact: Path) -> list[str]:
    return [f"{paper['title']} {paper['text']}" for paper in records(scifact / "corpus.jsonl")]


def claims(scifact: Path) -> list[str]:
    return [claim["text"] for claim in records(scifact / "queries.jsonl")]


def sentences(scifact: Path) -> list[str]:
    papers = records(scifact / "corpus.jsonl")
    found = (text for paper in papers for text in [paper["title"], *re.split(r"(?<=[.?!])\s+(?=[A-Z])", paper["text"])])
    return list(dict.fromkeys(found))


def descriptions(cities: Path) -> list[str]:
    """Returns one sentence for each city, in a fixed random order."""
    with gzip.open(cities, "rt", encoding="utf-8") as lines:
        places = [json.loads(line) for line in lines]
    texts = sorted({f"{c['name']} is a town in {c['region'] or 'the country'}, {c['country']}." for c in places})
    random.Random(1).shuffle(texts)
    return texts


def embedded(texts: list[str], path: Path, threads: int = 0) -> Vectors:
    """Returns the embeddings of texts, from the file if it has as many. 0 threads means one for each core."""
    if not path.exists() or path.stat().st_size != 4 * DIMENSIONS * len(texts):
        print(f"embedding {len(texts):,} texts into {path}", file=sys.stderr)
        path.parent.mkdir(parents=True, exist_ok=True)
        _embed(texts, threads).astype("<f4").tofile(path)
    return np.fromfile(path, dtype="<f4").reshape(-1, DIMENSIONS)


def _embed(texts: list[str], threads: int) -> Vectors:
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json")).compile()
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = threads
    model = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model_quantized.onnx"), options)
    vectors = np.empty((len(texts), DIMENSIONS), dtype=np.float32)
    by_length = sorted(range(len(texts)), key=lambda i: len(texts[i]))  # so a batch has little padding
    for start in range(0, len(texts), BATCH):
        batch = by_length[start : start + BATCH]
        encoded = tokenizer.encode_batch(
            [texts[i] for i in batch], padding=Padding(), truncation=Truncation(MAX_TOKENS)
        )
        ids = np.array([e.ids for e in encoded], dtype=np.int64)
        mask = np.array([e.attention_mask for e in encoded], dtype=np.int64)
        tokens = model.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)})[0]
        sums = (tokens * mask[:, :, None]).sum(axis=1)
        vectors[batch] = sums / np.linalg.norm(sums, axis=1, keepdims=True)
    return vectors
