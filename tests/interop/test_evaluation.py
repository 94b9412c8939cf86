"""Nothing counts as passed unless it was observed. These tests need no broker and no suite."""

import tempfile
import unittest
from pathlib import Path

import report
from model import Outcome, Result, Suite
from results import Saved
from suites import franz_go, kafka_python, librdkafka

SUITE = Suite("suite", "Suite 1.0", list, jobs=1)


def comparison(kafka: Outcome, towpath: Outcome, explanation: str = "") -> report.Comparison:
    return report.Comparison(SUITE, "test", Result(kafka), Result(towpath), explanation)


class Verdict(unittest.TestCase):
    def test_a_test_that_passes_only_on_kafka_needs_an_explanation(self) -> None:
        outcomes: list[Outcome] = ["failed", "timed out", "skipped"]
        for outcome in outcomes:
            self.assertFalse(report.verdict([comparison("passed", outcome)])[0])
            self.assertTrue(report.verdict([comparison("passed", outcome, "why")])[0])
            self.assertTrue(report.verdict([comparison("failed", outcome), comparison("passed", "passed")])[0])

    def test_a_suite_that_does_not_work_on_kafka_fails_the_run(self) -> None:
        self.assertFalse(report.verdict([comparison("failed", "failed")])[0])

    def test_a_test_that_did_not_run_fails_the_run_even_with_an_explanation(self) -> None:
        self.assertFalse(report.verdict([comparison("passed", "not run", "why")])[0])
        self.assertFalse(report.verdict([comparison("not run", "passed")])[0])

    def test_an_explanation_covers_only_its_symptom(self) -> None:
        known = [report.Difference(["suite test"], "UNSUPPORTED", "why")]
        self.assertEqual(report.explanation_of(known, "suite test", Result("failed", "got UNSUPPORTED")), "why")
        self.assertEqual(report.explanation_of(known, "suite test", Result("failed", "lost a record")), "")
        self.assertEqual(report.explanation_of(known, "suite other", Result("failed", "got UNSUPPORTED")), "")

    def test_the_table_counts_only_passed_tests(self) -> None:
        tests = [comparison("passed", "passed"), comparison("passed", "skipped"), comparison("skipped", "not run")]
        total = report.table(tests).splitlines()[-1].replace(" ", "")
        self.assertEqual(total, "|Total|3|2|1|1|")


class Files(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_results_of_another_build_are_not_used(self) -> None:
        Saved("towpath", "old", SUITE, self.folder).record("test", Result("passed"))
        self.assertEqual(Saved("towpath", "old", SUITE, self.folder).of("test").outcome, "passed")
        self.assertEqual(Saved("towpath", "new", SUITE, self.folder).of("test").outcome, "not run")

    def test_publishing_replaces_only_the_generated_part(self) -> None:
        page = self.folder / "page.md"
        page.write_text(f"before\n{report.BEGIN}stale\n{report.END}after\n")
        report.publish(page, [comparison("passed", "failed", "why")])
        self.assertRegex(page.read_text(), r"(?s)\Abefore\n.*\| suite `test` \| why \|.*\nafter\n\Z")
        self.assertNotIn("stale", page.read_text())


class SuiteOutput(unittest.TestCase):
    """Each of these runners exits with 0 when it has tested nothing."""

    def test_librdkafka(self) -> None:
        passed = "===== Test 0081_admin PASSED =====\n"
        self.assertEqual(librdkafka.evaluate(0, passed, "").outcome, "passed")
        self.assertEqual(librdkafka.evaluate(0, "=== ALL TESTS PASSED ===", "").outcome, "skipped")
        self.assertEqual(librdkafka.evaluate(0, passed, "acls").outcome, "skipped")
        self.assertEqual(librdkafka.evaluate(0, f"[ acls:1: SKIP: no SASL ]\n{passed}", "").outcome, "skipped")
        self.assertEqual(librdkafka.evaluate(0, f"[ acls:1: PASS (1s) ]\n{passed}", "acls").outcome, "passed")
        self.assertEqual(librdkafka.evaluate(-6, passed, "").outcome, "failed")

    def test_franz_go(self) -> None:
        passed = "--- PASS: TestA (0.1s)\n"
        self.assertEqual(franz_go.evaluate(0, passed, "TestA").outcome, "passed")
        self.assertEqual(franz_go.evaluate(0, passed, "TestB").outcome, "skipped")
        self.assertEqual(franz_go.evaluate(0, f"{passed}    --- SKIP: TestA/848 (0s)\n", "TestA").outcome, "skipped")
        self.assertEqual(franz_go.evaluate(2, "panic: test timed out after 5m0s\n", "TestA").outcome, "timed out")

    def test_kafka_python(self) -> None:
        self.assertEqual(kafka_python.evaluate(0, "<s><testcase/></s>").outcome, "passed")
        self.assertEqual(kafka_python.evaluate(0, "<s><testcase><skipped/></testcase></s>").outcome, "skipped")
        self.assertEqual(kafka_python.evaluate(0, "<s/>").outcome, "failed")
