"""kafka-python, with the action `consume` of suites/drivers.py."""

import logging
import sys

from client import SETTINGS, input_is_open
from kafka import KafkaConsumer

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
settings = {name.replace(".", "_"): value for name, value in SETTINGS.items()}
consumer = KafkaConsumer(*sys.argv[2].split(","), auto_offset_reset="earliest", **settings)
while input_is_open():
    for records in consumer.poll(100).values():
        for record in records:
            print(record.value.decode())
consumer.close()
