import restate
from providers import render

book = restate.Workflow("Book")


@book.main()
async def run(ctx: restate.WorkflowContext, chapters: list[str]) -> None:
    for index, chapter in enumerate(chapters):
        await ctx.run_typed("render", render, name=chapter)
        ctx.set("done", index + 1)


@book.handler()
async def progress(ctx: restate.WorkflowSharedContext) -> int:
    return await ctx.get("done", type_hint=int) or 0
