# SPDX-License-Identifier: Apache-2.0
"""The documentation site builds in strict mode. Its diagrams and its search work in a browser that has no other network."""
import functools
import http.server
import os
import re
import subprocess
import threading

import pytest

from lib import ROOT, installation_folder
from lib.browser import Browser

# Searches of a new user, and a page that must be among the first results.
FIRST_RESULTS = 3
SEARCHES = {
    'jsonencode': 'reference/job-functions',
    'parseUint': 'reference/template-functions',
    'system requirements': 'reference/requirements',
    'uninstall': 'guide/cluster/uninstall',
    'python': 'guide/client-libraries',
    'private registry': 'guide/jobs/drivers',
    'drain': 'guide/cluster/nodes',
    'cron': 'guide/jobs/batch',
    'backup': 'guide/cluster/operations',
    'rollback': 'guide/jobs/updates',
}


def site_serve(site):
    """Serves a folder until the test ends, and returns its address."""
    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=site))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f'http://127.0.0.1:{server.server_port}'


def site_build(site):
    """Builds the site in a folder, and returns the HTML of its pages by their paths."""
    with installation_folder('site') as tools:
        subprocess.run([ROOT / 'contrib/site/build', site], env=os.environ | {'NM_SITE_TOOLS': str(tools)}, check=True)
    return {path.relative_to(site): path.read_text() for path in site.rglob('*.html')}


@pytest.mark.timeout(600)
@pytest.mark.full
def test_strict_build(tmp_path):
    pages = site_build(tmp_path)
    assert len(pages) > len(list((ROOT / 'docs').rglob('*.md')))
    assert not [name for name, html in pages.items() if re.search(r'```|\|---', html)], 'code blocks or tables are shown as text'


@pytest.mark.full
@pytest.mark.timeout(900)
def test_diagrams_and_search(tmp_path):
    pages = site_build(tmp_path)
    address, browser = site_serve(tmp_path), Browser()
    diagrams = {name: count for name, html in pages.items() if (count := html.count('<pre class="mermaid">'))}
    assert diagrams
    for name, count in diagrams.items():
        browser.open(f'{address}/{name}')
        browser.until(f'document.querySelectorAll("div.mermaid").length == {count}', f'the diagrams of {name}')

    browser.until('document.querySelector(".md-search-result__meta").textContent.includes("Type to start")', 'the search', timeout=180)
    for words, page in SEARCHES.items():
        browser.type('Search', words)
        browser.until(f'''[...document.querySelectorAll(".md-search-result__item > a:first-child")].slice(0, {FIRST_RESULTS})
                          .some(link => link.pathname == "/{page}.html")''', f'{page} as a result for "{words}"')
    assert not browser.complaints()
    browser.close()
