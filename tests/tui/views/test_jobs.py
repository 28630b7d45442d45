"""The table of jobs on the locks screen."""

from anchor.client import Unreachable
from anchor.conventions.jobs import Outcome, Progress, Record, Run, job_of
from anchor.tui.model.jobs import JobRow, parse_jobs
from tests.tui.views.support import advance, jobs_screen


def test_the_cursor_starts_on_the_problem_and_tab_moves_it_to_the_locks():
    dashboard = jobs_screen()
    assert "jobs/backup" in dashboard.marked()[1]
    assert "exited with 3" in dashboard.text()
    (_, row) = dashboard.type("", "tab", "j").marked()
    assert "bob" in row
    assert "KEYS  jobs/" in dashboard.type("", "tab", "enter").text()


def test_a_click_selects_a_row_in_either_table():
    dashboard = jobs_screen()
    for name in "ann", "jobs/report", "bob":
        lines = dashboard.text().splitlines()
        dashboard.click(10, next(y for y, line in enumerate(lines) if name in line))
        assert name in dashboard.marked()[1]


def test_the_cursor_follows_its_job_and_many_jobs_leave_space_for_the_locks():
    dashboard = jobs_screen().type("j")
    dashboard.store.job_rows[:0] = [JobRow(b"jobs/%d" % n, "ok", "") for n in range(50)]
    advance(dashboard, 5)
    assert "jobs/report" in dashboard.marked()[1]
    assert all(text in dashboard.text(80, 24) for text in ("52 of 53", "ann", "bob"))


def test_a_search_finds_jobs_below_other_prefixes():
    dashboard = jobs_screen()
    assert "other " not in dashboard.text().replace("other table", "")
    assert dashboard.type("/oth", "enter").marked()[1].startswith("other")


def test_an_error_replaces_the_jobs_but_not_the_locks():
    dashboard = jobs_screen()
    dashboard.store.error = Unreachable("no response")
    text = dashboard.type("r").text()
    assert "The jobs could not be read: no response" in text
    assert "jobs/report" not in text
    assert "ann" in dashboard.marked()[1]


def test_problems_come_first_and_each_job_has_its_newest_run():
    success, failure = (Outcome("a", 0, 5000, code, error) for code, error in ((0, ""), (3, "x")))
    jobs = [
        {"name": name, "name_encoding": "utf-8"}
        | job_of(b"", Record(0, "", "", ((0, 0),), progress), 1, 9000).to_json()
        for name, progress in (
            ("old", Progress()),
            ("runs", Progress(success, (Run("p", "b", 8000, 8000),))),
            ("fails", Progress(failure)),
        )
    ]
    rows = parse_jobs({"jobs": jobs, "next": None}).rows
    assert [(row.name, row.host, row.exit_code) for row in rows] == [
        (b"fails", "a", 3), (b"old", "", None), (b"runs", "b", None),
    ]  # fmt: skip
