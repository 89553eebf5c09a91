"""The measured handlers of samples/services/rust, for `bench-cost counts`."""

import restate

cashback = restate.VirtualObject("Cashback")
points = restate.VirtualObject("Points", metadata={"abide.turn": "true"})
parcel = restate.Service("Parcel")


@points.handler()
async def add(ctx: restate.ObjectContext, amount: int) -> int:
    added = (await ctx.get("total") or 0) + amount
    ctx.set("total", added)
    return added


@points.handler(kind="shared")
async def total(ctx: restate.ObjectSharedContext) -> int:
    return await ctx.get("total") or 0


@cashback.handler()
async def spend(ctx: restate.ObjectContext, amount: int) -> int:
    return await add(ctx, amount)


@parcel.handler()
async def ship(ctx: restate.Context, item: str) -> str:
    packed = await ctx.run_typed("pack", lambda: f"{item} in a box")
    labelled = await ctx.run_typed("label", lambda: f"{packed} with a label")
    return await ctx.run_typed("hand over", lambda: f"{labelled}, gone")


app = restate.app([cashback, points, parcel])
