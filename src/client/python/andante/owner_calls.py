"""The calls that manage the terms, the credit and the accounts of owners. Both clients run this code."""

from __future__ import annotations

from typing import Any, cast

from andante.campaign_calls import DEADLINE_S, REPORT_DEADLINE_S
from andante.nodes import Nodes
from andante.owner import Owner, Terms, owner_from_message, terms_to_message
from andante.retry import Effect, repeat
from andante.units import Money, money_to_micros
from andante.v1 import owner_pb2 as messages
from andante.v1.campaign_pb2_grpc import CampaignServiceStub
from andante.v1.owner_pb2_grpc import OwnerServiceStub
from andante.v1.report_pb2 import BookAdjustmentRequest, BookAdjustmentResponse

_PAGE_OWNERS = 1_000


class OwnerCalls:
    """Decides what owners may book and corrects what they owe. Every change needs the role `seller` or `operator`."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def get_owner(self, name: str, *, with_usage: bool = False, deadline_s: float = REPORT_DEADLINE_S) -> Owner:
        """Returns an owner's terms and credit. `with_usage` also counts its campaigns and what it has booked."""
        request = messages.GetOwnerRequest(owner=name, with_usage=with_usage)
        reply = await self._call_owners("GetOwner", request, Effect.NONE, deadline_s)
        return owner_from_message(reply.owner, reply.usage if reply.HasField("usage") else None)

    async def list_owners(self, *, deadline_s: float = DEADLINE_S) -> list[Owner]:
        """Returns the default terms as an owner without a name, and then the owners for which something is set."""
        pages = await self._read_pages("ListOwners", messages.ListOwnersRequest(page_size=_PAGE_OWNERS), deadline_s)
        owners = [pages[0].defaults, *(owner for page in pages for owner in page.owners)]
        return [owner_from_message(owner) for owner in owners]

    async def list_journal(self, owner: str, *, deadline_s: float = REPORT_DEADLINE_S) -> list[messages.JournalEntry]:
        """Returns an owner's journal with a running balance, oldest entry first. The deadline is that of each page."""
        pages = await self._read_pages("ListJournal", messages.ListJournalRequest(owner=owner), deadline_s)
        return [entry for page in pages for entry in page.entries]

    async def set_terms(
        self, owner: str, terms: Terms | None, *, dry_run: bool = False, deadline_s: float = REPORT_DEADLINE_S
    ) -> messages.SetTermsResponse:
        """Replaces all of an owner's own terms, or removes them with None. The owner `""` has the default terms.

        The reply's `misfits` are the campaigns that do not fit the new terms. They keep running.
        """
        given = None if terms is None else terms_to_message(terms)
        request = messages.SetTermsRequest(owner=owner, terms=given, dry_run=dry_run)
        effect = Effect.NONE if dry_run else Effect.IDEMPOTENT
        return cast("messages.SetTermsResponse", await self._call_owners("SetTerms", request, effect, deadline_s))

    async def record_payment(
        self, owner: str, amount: Money, reference: str, *, corrects: bool = False, deadline_s: float = DEADLINE_S
    ) -> Owner:
        """Adds to an owner's credit. A payment that is repeated with the same `reference` counts once.

        With `corrects`, the amount replaces that of the earlier payment with this reference.
        """
        micros = money_to_micros("amount", amount)
        request = messages.RecordPaymentRequest(
            owner=owner, amount_micros=micros, reference=reference, corrects=corrects
        )
        return await self._change_owner("RecordPayment", request, deadline_s)

    async def suspend_owner(self, owner: str, reason: str, *, deadline_s: float = DEADLINE_S) -> Owner:
        """Stops all of an owner's campaigns, and keeps its tokens from booking. The owner cannot read the reason."""
        request = messages.SetSuspensionRequest(owner=owner, suspended=True, reason=reason)
        return await self._change_owner("SetSuspension", request, deadline_s)

    async def reinstate_owner(self, owner: str, *, deadline_s: float = DEADLINE_S) -> Owner:
        """Ends an owner's suspension."""
        return await self._change_owner("SetSuspension", messages.SetSuspensionRequest(owner=owner), deadline_s)

    async def book_adjustment(
        self,
        adjustment_id: str,
        owner: str,
        reason: str,
        *,
        charge: Money | None = None,
        credit: Money | None = None,
        deadline_s: float = REPORT_DEADLINE_S,
    ) -> BookAdjustmentResponse:
        """Adds a `charge` to what an owner owes, or subtracts a `credit`. The same id is booked only once."""
        if charge is not None and credit is None:
            micros = money_to_micros("charge", charge)
        elif credit is not None and charge is None:
            micros = -money_to_micros("credit", credit)
        else:
            raise ValueError("give either charge or credit")
        request = BookAdjustmentRequest(id=adjustment_id, owner=owner, amount_micros=micros, reason=reason)
        reply = await repeat(
            self._nodes, lambda n: CampaignServiceStub(n).BookAdjustment, request, Effect.IDEMPOTENT, deadline_s
        )
        return cast("BookAdjustmentResponse", reply)

    async def _read_pages(self, method: str, request: Any, deadline_s: float) -> list[Any]:
        pages = [await self._call_owners(method, request, Effect.NONE, deadline_s)]
        while pages[-1].next_page_token:
            request.page_token = pages[-1].next_page_token
            pages.append(await self._call_owners(method, request, Effect.NONE, deadline_s))
        return pages

    async def _change_owner(self, method: str, request: Any, deadline_s: float) -> Owner:
        reply = await self._call_owners(method, request, Effect.IDEMPOTENT, deadline_s)
        # The reply to a suspension has no warnings.
        return owner_from_message(reply.owner, warnings=getattr(reply, "warnings", ()))

    async def _call_owners(self, method: str, request: Any, effect: Effect, deadline_s: float) -> Any:
        return await repeat(self._nodes, lambda n: getattr(OwnerServiceStub(n), method), request, effect, deadline_s)
