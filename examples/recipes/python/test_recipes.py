"""Run with `abide test --repeat-steps --skip-sleeps -- python -m unittest`."""

import asyncio
import os
import unittest
from collections.abc import Awaitable

import httpx2
import restate
from agent import ask
from approval import Answer, decide, run, status
from compensation import Purchase, buy
from enqueue import cancel, enqueue, enqueue_later, result
from fan_out import launch
from providers import effects
from retries import collect
from state import add, clear, items
from tenants import conversation
from webhook import sign

INGRESS = os.environ["ABIDE_INGRESS_URL"]


def setUpModule() -> None:
    httpx2.patch(f"{os.environ['ABIDE_ADMIN_URL']}/services/Agent", json={"streams": True}).raise_for_status()


class Recipes(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        # unittest would otherwise report that the client starts slowly.
        asyncio.get_running_loop().slow_callback_duration = 60
        self.ingress = await self.enterAsyncContext(restate.create_client(INGRESS))

    async def effects(self, word: str) -> list[str]:
        return await self.ingress.service_call(effects, word)

    async def assert_fails(self, code: int, call: Awaitable[object]) -> None:
        with self.assertRaises(restate.HttpError) as failure:
            await call
        self.assertEqual(failure.exception.status_code, code)

    async def test_a_cart_keeps_concurrent_additions_and_shares_none_with_other_keys(self) -> None:
        await asyncio.gather(*(self.ingress.object_call(add, "ada", item) for item in ["cup", "pot", "tea"]))
        self.assertCountEqual(await self.ingress.object_call(items, "ada", None), ["cup", "pot", "tea"])
        self.assertEqual(await self.ingress.object_call(items, "bob", None), [])
        await self.ingress.object_call(clear, "ada", None)
        self.assertEqual(await self.ingress.object_call(items, "ada", None), [])

    async def test_the_first_answer_decides_an_order(self) -> None:
        for approved, decision, shipped in [(True, "approved", ["ship approved-street"]), (False, "rejected", [])]:
            self.assertEqual(await self.ingress.workflow_call(status, decision, None), "undecided")
            answer = Answer(code="early", approved=approved)
            opposite = Answer(code="early", approved=not approved)
            await self.assert_fails(404, self.ingress.workflow_call(decide, decision, answer))
            # The test stores a code and answers before the run, so that it does not race with the shortened timeout.
            store = await asyncio.create_subprocess_exec("abide", "state", "set", "Order", decision, "code", '"early"')
            self.assertEqual(await store.wait(), 0)
            await self.ingress.workflow_call(decide, decision, answer)
            await self.assert_fails(409, self.ingress.workflow_call(decide, decision, opposite))
            self.assertEqual(await self.ingress.workflow_call(run, decision, f"{decision}-street"), decision)
            mail, *others = await self.effects(decision)
            self.assertIn(f"mail please approve {decision}", mail)
            self.assertEqual(others, shipped)

    async def test_an_order_without_an_answer_expires_and_refuses_a_late_one(self) -> None:
        self.assertEqual(await self.ingress.workflow_call(run, "late", "late-street"), "expired")
        [mail] = await self.effects("approve late")
        answer = Answer(code=mail.split()[-1], approved=True)
        await self.assert_fails(409, self.ingress.workflow_call(decide, "late", answer))
        self.assertEqual(await self.ingress.workflow_call(status, "late", None), "expired")
        self.assertEqual(await self.effects("late"), [mail])

    async def test_a_webhook_completes_a_contract(self) -> None:
        signed = asyncio.create_task(self.ingress.service_call(sign, "lease"))
        while not (requests := await self.effects("sign lease")):
            await asyncio.sleep(0.05)
        async with httpx2.AsyncClient(base_url=INGRESS) as provider:
            response = await provider.post(f"/restate/awakeables/{requests[0].split()[2]}/resolve", json="Ada")
            response.raise_for_status()
        self.assertEqual(await signed, "lease was signed by Ada")
        self.assertEqual(await self.effects("sign lease"), requests)

    async def test_a_purchase_undoes_what_has_happened_in_reverse_order(self) -> None:
        def purchase(item: str, card: str, address: str) -> Awaitable[str]:
            return self.ingress.service_call(buy, Purchase(item=item, card=card, address=address))

        await purchase("tea_a1", "visa_a1", "home_a1")
        self.assertEqual(await self.effects("_a1"), ["reserve tea_a1", "charge visa_a1", "ship home_a1"])
        await self.assert_fails(422, purchase("tea_a2", "visa_a2", "nowhere"))
        undone = ["reserve tea_a2", "charge visa_a2", "refund visa_a2", "release tea_a2"]
        self.assertEqual(await self.effects("_a2"), undone)
        await self.assert_fails(402, purchase("tea_a3", "declined_a3", "home_a3"))
        self.assertEqual(await self.effects("_a3"), ["reserve tea_a3", "release tea_a3"])

    async def test_a_payment_is_retried_and_a_lasting_failure_leads_to_an_invoice(self) -> None:
        self.assertEqual(await self.ingress.service_call(collect, "flaky_b"), "paid")
        self.assertEqual(await self.ingress.service_call(collect, "offline_b"), "invoiced")
        self.assertEqual(await self.ingress.service_call(collect, "declined_b"), "invoiced")
        expected = ["charge flaky_b", "mail invoice for offline_b", "mail invoice for declined_b"]
        self.assertEqual(await self.effects("_b"), expected)
        await self.assert_fails(400, self.ingress.service_call(collect, ""))

    async def test_a_campaign_ships_each_parcel_once_and_reports_the_failures(self) -> None:
        houses = [f"house-{number}" for number in range(12)]
        failed = await self.ingress.service_call(launch, ["nowhere-1", *houses, "nowhere-2"])
        self.assertEqual(failed, ["nowhere-1", "nowhere-2"])
        self.assertCountEqual(await self.effects("house-"), [f"ship {house}" for house in houses])
        self.assertEqual(await self.ingress.service_call(launch, list[str]()), [])

    async def test_the_tokens_of_the_last_attempt_of_an_agent_are_its_answer(self) -> None:
        text = await self.ingress.object_call(ask, "live", "What is the stock of cups?")
        self.assertEqual(text, "We have 7 cups in stock.")
        async with httpx2.AsyncClient() as client:
            events = (await client.get(f"{INGRESS}/api/v1/streams/Agent/live/chat")).json()
        self.assertEqual([it["role"] for it in events if "role" in it], ["user", "tool-call", "tool-result", "assistant"])
        draft = ""
        for event in events:
            draft = "" if "begins" in event else draft + event.get("token", "")
        self.assertEqual(draft, text)

    async def test_an_agent_reads_only_the_end_of_a_long_history(self) -> None:
        # Each of these questions adds four messages.
        for _ in range(6):
            await self.ingress.object_call(ask, "long", "What is the stock of pots?")
        answer = await self.ingress.object_call(ask, "long", "How much do you remember?")
        self.assertEqual(answer, "I have read 21 of our messages.")

    async def test_a_task_is_enqueued_once_and_can_be_awaited_or_cancelled(self) -> None:
        task = await enqueue("sales")
        self.assertEqual(await enqueue("sales"), task)
        self.assertEqual((await result(task)).json(), "sales.pdf")
        self.assertEqual((await result(await enqueue_later("costs", "1s"))).json(), "costs.pdf")
        unwanted = await enqueue_later("endless")
        self.assertEqual((await cancel(unwanted)).json()["succeeded"], [unwanted])
        self.assertFalse((await result(unwanted)).is_success)

    async def test_the_result_of_a_restarted_task_is_that_of_its_successor(self) -> None:
        task = (await self.ingress.service_send(buy, Purchase(item="", card="", address=""))).invocation_id
        self.assertEqual((await result(task)).headers["x-restate-id"], task)
        async with httpx2.AsyncClient() as client:
            restarted = await client.patch(f"{os.environ['ABIDE_ADMIN_URL']}/invocations/{task}/restart-as-new")
        self.assertEqual((await result(task)).headers["x-restate-id"], restarted.json()["new_invocation_id"])

    async def test_a_tenant_cannot_approve_the_refund_of_another(self) -> None:
        acme = conversation(self.ingress, "acme", "ada")
        globex = conversation(self.ingress, "globex", "ada")
        refund = asyncio.create_task(self.ingress.generic_call("Support", "refund", b"", key=acme.key))
        while not refund.done() and not await acme.pending():
            await asyncio.sleep(0.05)
        self.assertEqual(await globex.pending(), [])
        self.assertIsNone(await globex.signal("approval", "approved"))
        await acme.signal("approval", "rejected")
        self.assertEqual(await refund, b'"rejected"')
        self.assertNotEqual(conversation(self.ingress, "a:b", "c").key, conversation(self.ingress, "a", "b:c").key)
