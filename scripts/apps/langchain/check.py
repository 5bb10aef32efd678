"""LangChain's chat history and record manager, and LangGraph's checkpoints."""

import operator
import subprocess
import sys
from typing import Annotated, TypedDict

import pymongo
from langchain_mongodb import MongoDBChatMessageHistory
from langchain_mongodb.indexes import MongoDBRecordManager
from langgraph.checkpoint.mongodb import MongoDBSaver
from langgraph.graph import START, StateGraph

from steps import db_name, done, kill_node, same, step, uri


class State(TypedDict):
    log: Annotated[list, operator.add]


def graph():
    g = (
        StateGraph(State)
        .add_node("a", lambda s: {"log": ["a"]})
        .add_node("b", lambda s: {"log": ["b"]})
        .add_edge(START, "a")
        .add_edge("a", "b")
    )
    return g.compile(MongoDBSaver(pymongo.MongoClient(uri), db_name, ttl=3600), interrupt_before=["b"])


@step
def an_interrupted_graph_resumes_from_its_checkpoint():
    thread = {"configurable": {"thread_id": "1"}}
    graph().invoke({"log": ["start"]}, thread)
    g = graph()
    kill_node()
    same(g.invoke(None, thread)["log"], ["start", "a", "b"])
    same([s.metadata["step"] for s in g.get_state_history(thread)], [2, 1, 0, -1])


@step
def record_manager():
    m = MongoDBRecordManager(pymongo.MongoClient(uri)[db_name].records)
    m.update(["a", "b"], group_ids=["g", "g"])
    same(sorted(m.list_keys(group_ids=["g"])), ["a", "b"])


@step
def chat_history_that_two_workers_write_keeps_its_order():
    code = (
        "import sys; from langchain_mongodb import MongoDBChatMessageHistory as H\n"
        "h = H(sys.argv[1], 's', sys.argv[2])\n"
        "for line in sys.stdin: h.add_user_message(line.strip()); print(flush=True)"
    )
    other = subprocess.Popen(
        [sys.executable, "-c", code, uri, db_name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    h = MongoDBChatMessageHistory(uri, "s", db_name)
    for n in range(0, 8, 2):
        print(n, file=other.stdin, flush=True)
        other.stdout.readline()
        h.add_ai_message(str(n + 1))
    other.stdin.close()
    same("".join(m.content for m in h.messages), "01234567")


done()
