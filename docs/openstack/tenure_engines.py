import os
import uuid

import tenure
from heat.common import service_utils

locks = tenure.Tenure()
grants = []

def generate_engine_id():
    engine_id = str(uuid.uuid4())
    grants.append(locks.lock(f"heat-engine/{engine_id}").acquire())
    grants[-1].on_lost(lambda error: os._exit(1))
    return engine_id

def engine_alive(context, engine_id):
    return locks.lock(f"heat-engine/{engine_id}").locked()

service_utils.generate_engine_id, service_utils.engine_alive = generate_engine_id, engine_alive
