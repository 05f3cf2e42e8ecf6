"""Links to earlier versions of the manual's site keep working."""

import re
from pathlib import Path

import pytest
from mkdocs.config import load_config
from mkdocs.structure.files import Files

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
# These pages were directly in docs/ before it had folders.
OLD_PAGES = """
    alternatives app-toml applications by-hand choose ci cluster cluster-jobs cluster-reference compose-files
    confinement containers controls crash-points debug-log dev-container disk-calls event-log explore
    explore-compose extending faults first-run found history-files hosts hunt jobs-workload judging logs
    network-faults no-test-code node-logs orchestrator orders power-loss protocols races recordings reference
    report requirements roles rules running-systems runs scheduler schedules scripted-tests searches simulator
    sql ssh stores system-class systems tls triage upgrades verdicts workloads writing-jobs your-history
    your-system
"""


def test_each_old_address_forwards_to_a_page():
    config = load_config(str(ROOT / "mkdocs.yml"))
    site = {file.dest_uri: file for file in config.plugins.on_files(Files([]), config=config)}
    for name in OLD_PAGES.split():
        [link] = re.findall(r'location.replace\("(.*?)"', site[f"docs/{name}.html"].content_string)
        assert site[f"docs/{link}"].is_documentation_page(), name
