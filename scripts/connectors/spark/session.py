"""A local Spark with two threads and MongoDB's connector, for the check and the benchmark."""

import os
import sys
from pathlib import Path

from pyspark.sql import SparkSession


def start(java_options: list[str]) -> SparkSession:
    os.environ.update(SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_HOSTNAME="localhost", PYSPARK_PYTHON=sys.executable)
    spark = (
        SparkSession.builder.master("local[2]")
        .config("spark.driver.extraClassPath", Path(__file__).resolve().parent / "target/dependency/*")
        .config("spark.driver.extraJavaOptions", " ".join(java_options))
        .config("spark.sql.shuffle.partitions", 2)
        .config("spark.ui.enabled", False)
        .config("spark.ui.showConsoleProgress", False)
        .getOrCreate()
    )
    spark.sparkContext.setLogLevel("ERROR")
    return spark
