"""Adds llms.txt, llms-full.txt and each page's Markdown to the built book: llms.py SUMMARY MARKDOWN_FOLDER HTML_FOLDER"""

import re
import sys
from pathlib import Path

ENTRY = re.compile(r"\s*- \[(?P<title>.+)\]\((?P<path>.+)\)")
# An agent gets this text from `abide --help`, so llms.txt links to it and llms-full.txt omits it.
LINKED_ONLY = {"reference/command-flags.md"}


def topics(page: str) -> str:
    """Returns the page's section headings, which tell an agent what it will find there."""
    prose = "".join(page.split("```")[::2])
    return "; ".join(re.findall(r"^## (.+)", prose, re.MULTILINE))


def main(summary: Path, markdown: Path, html: Path) -> None:
    front_page = (markdown / "index.md").read_text(encoding="utf-8")
    description = " ".join(front_page.split("\n\n")[1].split())
    index = ["# Abide", "", f"> {description}", "", "[llms-full.txt](llms-full.txt) has the pages in one file."]
    pages = [front_page]
    for line in summary.read_text(encoding="utf-8").splitlines()[1:]:
        if line.startswith("# "):
            index += ["", f"#{line}", ""]
        elif entry := ENTRY.match(line):
            path = entry["path"]
            page = (markdown / path).read_text(encoding="utf-8")
            (html / path).write_text(page, encoding="utf-8")
            index.append(f"- [{entry['title']}]({path}): {topics(page)}".removesuffix(": "))
            if path not in LINKED_ONLY:
                pages.append(f"<!-- {path} -->\n{page}")
    (html / "llms.txt").write_text("\n".join(index) + "\n", encoding="utf-8")
    (html / "llms-full.txt").write_text("\n".join(pages), encoding="utf-8")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
