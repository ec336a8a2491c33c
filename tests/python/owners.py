"""Terms, credit and adjustments, against mock nodes."""

from datetime import timedelta
from decimal import Decimal

from mocks import DEADLINE_S, LOST, Asyncio, Blocking

import andante
from andante.v1 import owner_pb2 as messages
from andante.v1.report_pb2 import BookAdjustmentRequest, BookAdjustmentResponse

TERMS = {"min_price": Decimal("0.02"), "billable": "impression", "late_window": timedelta(0), "max_campaigns": 7}
MESSAGE = messages.OwnerTerms(
    min_price_micros=20_000, billable="BILLABLE_KIND_IMPRESSION", late_window_ms=0, max_campaigns=7
)


class Owners(Blocking):
    def test_every_term_of_the_api_has_a_key(self):
        fields = [field.name for field in messages.OwnerTerms.DESCRIPTOR.fields]
        keys = [field.removesuffix("_micros").removesuffix("_ms") for field in fields]
        self.assertEqual(list(andante.Terms.__annotations__), keys)

    def test_empty_terms_differ_from_removed_ones(self):
        client, requests = self.serve(messages.SetTermsResponse(misfit_count=3))
        for terms in TERMS, {}, None:
            self.assertEqual(client.set_terms("north", terms).misfit_count, 3)
        self.assertEqual(requests[0].terms, MESSAGE)
        self.assertEqual([request.HasField("terms") for request in requests], [True, True, False])
        with self.assertRaisesRegex(TypeError, "'price' is not a term"):
            client.set_terms("north", {"price": 1})

    def test_an_owner_has_pythons_types(self):
        owner = messages.Owner(name="north", terms=MESSAGE, credit_limit_micros=0)
        usage = messages.OwnerUsage(campaigns=2, booked_micros=1_500_000)
        client, _ = self.serve(
            messages.GetOwnerResponse(owner=owner, usage=usage), messages.ListOwnersResponse(owners=[owner])
        )
        expected = andante.Owner("north", TERMS, None, Decimal(0), False, "", Decimal("1.50"), 2)
        self.assertEqual(client.get_owner("north", with_usage=True), expected)
        listed = [(owner.name, owner.credit_limit, owner.booked) for owner in client.list_owners()]
        self.assertEqual(listed, [("", None, None), ("north", 0, None)])

    def test_a_limit_of_zero_differs_from_none_and_a_payment_is_repeated_with_its_reference(self):
        limited = messages.SetTermsResponse()
        paid = messages.RecordPaymentResponse(owner={"credit_limit_micros": 5_000_000})
        client, requests = self.serve(limited, limited, LOST, paid)
        for limit in 0, None:
            client.set_terms("north", {"credit_limit": limit})
        self.assertEqual([request.terms.credit_limit_micros for request in requests], [0, -1])
        self.assertTrue(requests[0].terms.HasField("credit_limit_micros"))
        self.assertEqual(client.record_payment("north", "5.00", "r", deadline_s=DEADLINE_S).credit_limit, 5)
        payment = messages.RecordPaymentRequest(owner="north", amount_micros=5_000_000, reference="r")
        self.assertEqual(requests[2:], [payment, payment])

    def test_a_payment_and_a_new_limit_pass_their_warnings_on(self):
        paid = messages.RecordPaymentResponse(warnings=["cancelled"])
        limited = messages.SetTermsResponse(warnings=["uncovered"])
        client, _ = self.serve(paid, limited)
        self.assertEqual(client.record_payment("north", 5, "r").warnings, ["cancelled"])
        self.assertEqual(client.set_terms("north", {"credit_limit": 0}).warnings, ["uncovered"])

    def test_a_suspension_begins_and_ends(self):
        client, _ = self.serve(
            lambda request, _: messages.SetSuspensionResponse(
                owner={"suspended": request.suspended, "suspension_reason": request.reason}
            )
        )
        owners = [client.suspend_owner("north", "overdue"), client.reinstate_owner("north")]
        self.assertEqual([(one.suspended, one.suspension_reason) for one in owners], [(True, "overdue"), (False, "")])

    def test_an_adjustment_is_either_a_charge_or_a_credit(self):
        client, requests = self.serve(LOST, BookAdjustmentResponse(day="2027-05-14"))
        booked = client.book_adjustment("n-1", "north", "fraud", credit="12.40", deadline_s=DEADLINE_S)
        self.assertEqual(booked.day, "2027-05-14")
        credit = BookAdjustmentRequest(id="n-1", owner="north", amount_micros=-12_400_000, reason="fraud")
        self.assertEqual(requests, [credit, credit])
        client.book_adjustment("n-2", "north", "lost plays", charge=3)
        self.assertEqual(requests[2].amount_micros, 3_000_000)
        for amounts in {}, {"charge": 1, "credit": 1}:
            with self.assertRaisesRegex(ValueError, "either charge or credit"):
                client.book_adjustment("n-3", "north", "fraud", **amounts)


class AsyncOwners(Asyncio, Owners):
    pass
