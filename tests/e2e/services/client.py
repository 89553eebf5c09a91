"""The client library for Python against the ingress at the first argument. Ends with an error where an answer is not what it should be."""

import asyncio
import json
import os
import sys
from datetime import timedelta

import restate
from service import add, arrived, items, run


async def main(url: str, key: str) -> None:
    async with restate.create_client(url, headers={"Authorization": f"Bearer {os.environ['TOKEN']}"}) as client:
        # A call that is repeated is the same one.
        for _ in range(2):
            assert await client.object_call(add, key=key, arg="lamp", idempotency_key="first") == 1
        sent = await client.object_send(add, key=key, arg="rug", send_delay=timedelta(milliseconds=10))
        assert sent.invocation_id.startswith("inv_"), sent.invocation_id
        while await client.object_call(items, key=key, arg=None) != ["lamp", "rug"]:
            await asyncio.sleep(0.01)

        balance = await client.generic_call("Account", "deposit", b"5", key=key, headers={"Content-Type": "application/json"})
        assert json.loads(balance) == 5

        ended = asyncio.create_task(client.workflow_call(run, key=key, arg="Oak Street"))
        await client.workflow_call(arrived, key=key, arg="fine")
        assert await ended == "Oak Street: fine"


asyncio.run(main(*sys.argv[1:]))
