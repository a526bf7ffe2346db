"""MkDocs hooks that turn the manual's plain Markdown into a site.

The pages use ordinary relative links, so that they can be read in the repository. On the site, the Markdown files in
PAGES become pages, and the files below deploy/ are served as plain text. A link to any other source file is reduced to
its label. TestMarkdownLinksResolve in test/repo checks that all these targets exist.
"""

import json
import posixpath
import re
from collections import defaultdict
from pathlib import Path

import yaml
from mkdocs.structure.files import File

REPOSITORY = Path(__file__).resolve().parent.parent

# PAGES maps a path in the repository to a path in the site.
PAGES = {
    "ARCHITECTURE.md": "project/architecture.md",
    "CHANGELOG.md": "project/changelog.md",
    "CONTRIBUTING.md": "project/contributing.md",
    "SECURITY.md": "project/security.md",
    "deploy/chart/README.md": "reference/helm-chart.md",
}

# The headings of these pages would match almost any search.
MENTIONS_EVERYTHING = re.compile(r"$|project/|contributing/|concepts/glossary|reference/(api|cheat-sheet|commands)")

RELATIVE_LINK = re.compile(r"\[(?P<label>[^\[\]]*)\]\((?P<path>[^):#]+)(?P<anchor>#[^)]*)?\)")
CALLOUT = re.compile(r"^> \*\*(?P<kind>Note|Warning):\*\*(?P<text>.*(?:\n>.*)*)", re.MULTILINE)


def site_path(source):
    """Return the path in the site for a path in the repository, or None if the site doesn't include that file."""
    if source in PAGES:
        return PAGES[source]

    if (REPOSITORY / source).is_dir():
        return None

    if source.startswith("docs/"):
        return source.removeprefix("docs/")

    if source.startswith("deploy/"):
        return source + ".txt"

    return None


def source_path(path):
    return Path(path).resolve().relative_to(REPOSITORY).as_posix()


def on_files(files, config):
    """Add the files from outside the docs folder to the site."""
    examples = [source_path(path) for path in REPOSITORY.glob("deploy/**/*") if path.is_file()]

    for source in sorted({*PAGES, *examples}):
        file = File(site_path(source), config["docs_dir"], config["site_dir"], config["use_directory_urls"])
        file.abs_src_path = str(REPOSITORY / source)
        files.append(file)

    return files


def on_page_markdown(markdown, page, **_):
    markdown = rewrite_links(markdown, page)

    return CALLOUT.sub(admonition, markdown)


def admonition(callout):
    """Convert a quotation that begins with "Note:" or "Warning:" to a colored box."""
    text = callout["text"].replace("\n>", "\n   ")

    return f"!!! {callout['kind'].lower()}\n\n   {text}"


def rewrite_links(markdown, page):
    """Point a page's relative links to where their targets are in the site."""
    source_folder = posixpath.dirname(source_path(page.file.abs_src_path))
    site_folder = posixpath.dirname(page.file.src_uri) or "."

    def rewrite(link):
        target = site_path(posixpath.normpath(posixpath.join(source_folder, link["path"])))
        if target is None:
            return link["label"]

        return f"[{link['label']}]({posixpath.relpath(target, site_folder)}{link['anchor'] or ''})"

    return RELATIVE_LINK.sub(rewrite, markdown)


def words_of(text):
    return set(re.findall(r"[\w']+", text.lower()))


def with_plurals(text, vocabulary):
    """Return the words of a text, and their singular or plural forms in the vocabulary. The search doesn't stem."""
    words = words_of(text)
    forms = {word.removesuffix("s") + ending for word in words for ending in ("", "s")}

    return sorted(words | (forms & vocabulary))


def on_post_build(config):
    """Rank whole pages by their titles and keywords, and then by their headings.

    Material 8.2 has no setting for this, but it ranks tags far above all other text. So those words become hidden tags.
    """
    path = Path(config["site_dir"], "search", "search_index.json")
    index = json.loads(path.read_text())
    keywords = yaml.safe_load(Path(__file__).with_name("search-keywords.yml").read_text())

    pages = {}
    headings = defaultdict(str)
    for entry in index["docs"]:
        name, _, anchor = entry["location"].partition("#")
        name = name.rstrip("/")

        if not anchor:
            pages[name] = entry
        elif not MENTIONS_EVERYTHING.match(name):
            headings[name] += " " + entry["title"]

    vocabulary = words_of(" ".join(entry["text"] for entry in index["docs"]))
    for name, page in pages.items():
        subject = page["title"] + " " + keywords.pop(name, "")
        page["tags"] = 3 * with_plurals(subject, vocabulary) + sorted(words_of(headings[name]))

    if keywords:
        raise ValueError(f"search-keywords.yml names pages that don't exist: {list(keywords)}")

    # The search favors short fields, so all pages get the same number of tags.
    longest = max(len(page["tags"]) for page in pages.values())
    for page in pages.values():
        page["tags"] += ["_"] * (longest - len(page["tags"]))

    path.write_text(json.dumps(index))
