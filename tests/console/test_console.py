"""The console as its users meet it: in Chromium, against real brokers and consumers."""

import csv
import http.server
import json
import re
import signal
import subprocess
import threading
import unittest
import urllib.parse

from browser import LAPTOP, NARROW, TABS, WIDE, click, click_other, faults, follow, launch, unfold
from daemon import BINARY
from estate import Estate
from playwright.sync_api import expect, sync_playwright
from waiting import until

HOSTILE = "</title></text><img src=x onerror=alert(1)>\"'&{{7*7}} ../#?=é"
HOSTILE_REASON = '=HYPERLINK("x") <script>alert(2)</script>'
WAIT_MS = 60_000
expect.set_options(timeout=WAIT_MS)


def setUpModule():
    global BROWSER
    playwright = sync_playwright().start()
    unittest.addModuleCleanup(playwright.stop)
    BROWSER = launch(playwright)
    unittest.addModuleCleanup(BROWSER.close)


class ConsoleTest(unittest.TestCase):
    """Each subclass has an estate of its own."""

    settings = {}

    @classmethod
    def setUpClass(cls):
        cls.estate = Estate()
        cls.addClassCleanup(cls.estate.close)
        cls.estate.start(cls.settings)

    def visitor(self, **options):
        """A page that fails the test if it runs a foreign script, breaks its policy, or loads from another host."""
        context = BROWSER.new_context(base_url=self.estate.url, viewport=WIDE, **options)
        context.set_default_timeout(WAIT_MS)
        page, problems = context.new_page(), []
        page.on("dialog", lambda dialog: (problems.append(dialog.message), dialog.dismiss()))
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("console", lambda message: "Content Security Policy" in message.text and problems.append(message.text))
        is_local = re.compile(r"http://(127\.0\.0\.1|localhost):").match
        page.on("request", lambda request: is_local(request.url) or problems.append(request.url))
        self.addCleanup(lambda: self.assertEqual(problems, []))
        self.addCleanup(context.close)
        return page

    def logged_in(self, role, path="/console", **options):
        page = self.visitor(**options)
        page.goto(path)
        page.get_by_label("Token").fill(self.estate.tokens[role])
        click(page, "Log in")
        return page

    def expect_result(self, page, result):
        expect(page.locator(".heading .badge")).to_have_text(result)

    def confirm(self, page, button, reason=""):
        self.expect_result(page, "passed")
        page.get_by_label("Reason").fill(reason)
        click(page, button)

    def accept(self, page, option, reason):
        self.expect_result(page, "blocked")
        page.get_by_role("checkbox", name=option).check()
        page.get_by_label("Why is this acceptable?").fill(reason)
        click(page, "Accept and repeat the dry run")

    def states(self, family):
        return [group["record"]["state"] for group in self.estate.status(family)["groups"]]

    def post(self, page, path, **fields):
        """Submits a form that the page does not offer, with the session's own secret."""
        secret = page.locator("[name=csrf]").first.get_attribute("value")
        return page.request.post(path, form={"csrf": secret, **fields})


class Migration(ConsoleTest):
    def test_a_family_goes_from_discovery_to_complete_by_clicks(self):
        estate = self.estate
        [old] = estate.application("orders", ["billing"])
        page = self.logged_in("approver")
        expect(page.get_by_role("row", name="orders")).to_contain_text("1 topic, 1 group")
        follow(page, "orders")
        expect(page.locator(".map")).to_contain_text("billing")
        page.get_by_role("heading", name="Edit and link the plan").click()
        click(page, "Check the plan")
        self.confirm(page, "Link")
        follow(page, "Continue with orders")

        # No consumer has arrived on the target, so a gate blocks the move.
        click_other(page, "Cut over the groups")
        self.expect_result(page, "blocked")
        gate = page.get_by_role("row", name="members-ready")
        expect(gate).to_contain_text(re.compile(r"fail.*Fix:", re.S))
        # The gates that pass are folded, and an update of the page does not fold them again.
        expect(page.get_by_role("row", name="clock-skew")).to_be_hidden()
        page.get_by_text("other gates passed").click()
        expect(page.locator(".clock")).not_to_have_text(page.locator(".clock").text_content())
        expect(page.get_by_role("row", name="clock-skew")).to_be_visible()
        expect(page.get_by_role("button", name="Cut over", exact=True)).to_have_count(0)
        self.assertEqual(self.post(page, f"{page.url}/run").status, 409)
        self.assertEqual(faults(page), [])

        owner = self.logged_in("viewer", "/console/groups?group=billing")
        expect(owner.locator(".tiles")).to_contain_text("0 of 1 redeployed")
        expect(owner.locator("main")).to_contain_text(estate.bootstrap["towpath"])
        new = estate.consume("towpath", "orders", "billing")
        expect(owner.locator(".tiles")).to_contain_text("1 of 2 redeployed")

        first_page = self.logged_in("viewer")
        expect(first_page.get_by_role("row", name="orders")).to_contain_text(
            re.compile("Move 1 group.*waiting for an operator and billing's owners")
        )
        follow(first_page, "orders")
        expect(first_page.locator("main")).to_contain_text("1 of 2 instances still connects to the source")
        first_page.close()

        click(page, "Repeat the dry run")
        expect(page.locator("form", has_text="Reason")).to_contain_text("towpath cutover orders")
        dry_run = page.url
        self.confirm(page, "Cut over", "first attempt")
        self.expect_result(page, "done")
        expect(page.locator(".meter")).to_contain_text(re.compile(r"Pause of billing.* of \d+ s"))
        self.assertEqual(self.post(page, f"{dry_run}/run").status, 409, "a dry run is used once")
        expect(owner.locator(".tiles")).to_contain_text("1 consuming")
        click(page, "Roll back billing")
        self.confirm(page, "Roll back")
        self.expect_result(page, "done")
        self.assertEqual(self.states("orders"), ["on_source"])
        expect(owner.locator(".tiles")).to_contain_text("1 of 2 redeployed")
        click(page, "Cut over billing")
        self.confirm(page, "Cut over")
        follow(page, "Continue with orders")

        estate.produce("towpath", "orders", ["forwarded"])
        click_other(page, "Cut over the producers")
        self.accept(page, "--accept direct-writers", "the old producer is gone")
        self.assertNotIn("producers", estate.status("orders"), "accepting a risk runs nothing")
        self.confirm(page, "Cut over the producers")
        follow(page, "Continue with orders")

        old.stop()
        click(page, "Complete the migration")
        self.expect_result(page, "passed")
        page.get_by_label("Type the family's name").fill("order")
        click(page, "Complete")
        expect(page.locator(".notice")).to_contain_text("type the family's name")
        follow(page, "Go back")
        page.get_by_label("Type the family's name").fill("orders")
        click(page, "Complete")
        follow(page, "Continue with orders")
        self.expect_result(page, "Completed")

        estate.produce("towpath", "orders", ["last"])
        until("the last record arrives", lambda: "last" in new.values)
        self.assertEqual((len(old.values), sorted(new.values)), (20, ["forwarded", "last"]))

        auditor = self.logged_in("auditor", "/console/evidence/orders?show=accepted")
        expect(auditor.locator(".facts")).to_contain_text("intact, signed with this service's key")
        expect(auditor.locator(".timeline li").first).to_contain_text(
            re.compile("the-approver.*--accept direct-writers.*the old producer is gone", re.S)
        )
        with auditor.expect_download() as download:
            auditor.get_by_role("link", name="Bundle").click()
        self.assertEqual(estate.towpath("evidence", "list", "--bundle", download.value.path())["family"], "orders")
        auditor.goto("/console/estate-report")
        expect(auditor.locator(".card", has_text="orders")).to_contain_text("found no difference")
        auditor.goto("/console/evidence/orders/report")
        expect(auditor.locator("table.findings")).to_contain_text("the-approver (approver) approved the completion")
        self.assertLess(auditor.evaluate("document.body.scrollHeight"), 1900)
        self.assertEqual(faults(auditor), [])
        gates = auditor.locator("table.gates").first
        self.assertFalse(gates.evaluate("it => it.checkVisibility()"))
        auditor.emulate_media(media="print")
        self.assertTrue(gates.evaluate("it => it.checkVisibility()"))

    def test_the_migrate_button_starts_a_migration_that_can_be_paused_and_resumed(self) -> None:
        [old] = self.estate.application("parcels", ["tracker"])
        self.estate.link("parcels", groups=[{"name": "tracker"}])
        viewer = self.logged_in("viewer", "/console/families/parcels")
        expect(viewer.get_by_role("button", name="Migrate")).to_be_disabled()
        page = self.logged_in("operator", "/console/families/parcels")
        expect(page.locator("main form button:visible")).to_have_text(["Migrate"])
        unfold(page)
        page.get_by_label("Window").fill("at night")
        click(page, "Migrate with limits")
        expect(page.locator(".notice")).to_contain_text("such as 22:00-04:00")
        page.goto("/console/families/parcels")
        unfold(page)
        page.get_by_label("What to move").select_option("Only the groups")
        page.get_by_label("Window").fill("00:00-24:00")
        click(page, "Migrate with limits")
        expect(page.locator(".timeline")).to_contain_text("when it is redeployed: tracker")
        expect(page.locator(".notice").first).to_contain_text("moves begin only in 00:00-24:00 UTC")
        expect(page.locator(".command")).to_have_text("towpath migrate parcels --until consumers --window 00:00-24:00")
        self.assertIsNone(self.estate.status("parcels")["next"]["operation"], "a dry run starts nothing")
        self.confirm(page, "Migrate")
        migration = page.url
        expect(page.get_by_role("link", name="Waiting for tracker's owners")).to_be_visible()
        self.assertEqual(faults(page), [])

        self.assertEqual(
            self.post(viewer, "/console/commands", command="migrate --pause", family="parcels").status, 403
        )
        click(page, "Pause the migration")
        expect(page.locator("main")).to_contain_text("the migration is paused (by the-operator)")
        self.estate.consume("towpath", "parcels", "tracker")
        self.estate.await_held("parcels")
        old.stop()
        click(page, "Resume the migration")
        self.assertEqual(self.states("parcels"), ["on_source"])
        self.confirm(page, "Resume the migration")
        page.goto(migration)
        self.expect_result(page, "done")
        self.assertEqual(self.states("parcels"), ["on_target"])
        self.assertNotIn("producers", self.estate.status("parcels"))

    def test_the_family_of_a_shared_group_has_no_producers_to_move(self) -> None:
        self.estate.application("prices", ["archiver"])
        self.estate.link("prices")
        self.estate.link("archive", topics=[], uses=["prices"], groups=[{"name": "archiver"}])
        self.estate.consume("towpath", "prices", "archiver")
        self.estate.towpath("migrate", "archive")
        page = self.logged_in("viewer", "/console/families/archive")
        self.expect_result(page, "Moved")
        expect(page.locator(".steps b")).to_have_text(["Link", "Move the groups", "Complete"])
        expect(page.locator(".sides")).not_to_contain_text("Producers")

    def test_a_family_with_a_backlog_shows_its_time_to_catch_up_and_its_limit(self) -> None:
        self.estate.application("backlog", [])
        self.estate.produce("legacy", "backlog", ["x" * 10_000] * 6_000)
        self.estate.link("backlog", link={"bandwidth_max": "500KB"})
        self.addCleanup(self.estate.towpath, "cancel", "backlog")
        page = self.logged_in("viewer")
        estimate = re.compile(r"ETA \d.*, limited by the plan's link.bandwidth_max")
        expect(page.get_by_role("row", name="backlog")).to_contain_text(estimate)
        follow(page, "backlog")
        expect(page.locator(".notice", has_text="Catching up: about")).to_contain_text(estimate)

    def test_waves_soak_and_an_abort_leaves_the_later_groups_on_the_source(self):
        groups = ["canary", "second", {"name": "third", "after": ["second"]}]
        self.estate.linked("waves", groups, waves={"canary": "canary", "soak": "10m"})
        page = self.logged_in("operator", "/console/families/waves")
        click_other(page, "Cut over the groups")
        self.confirm(page, "Cut over")
        expect(page.get_by_role("row", name="Wave 1 (canary)")).to_contain_text("soaking")
        expect(page.get_by_role("row", name="Wave 3")).to_contain_text("waiting")
        self.assertEqual(faults(page), [])
        click(page, "Abort")
        expect(page.locator(".notice").first).to_contain_text("aborted by the-operator")
        self.assertEqual(self.states("waves"), ["on_target", "on_source", "on_source"])

    def test_a_move_shows_its_step_while_it_waits_and_an_abort_undoes_it(self):
        self.estate.linked("slow", [{"name": "patient", "fence": "wait", "pause_max": "2m"}])
        page = self.logged_in("operator", "/console/groups?group=patient")
        click(page, "Cut over")
        self.confirm(page, "Cut over")
        expect(page.locator("[aria-current=step]")).to_have_text("Fence")
        expect(page.locator(".meter")).to_contain_text("2 min")
        click(page, "Abort")
        expect(page.locator(".facts").first).to_contain_text("undone")
        self.assertEqual(self.states("slow"), ["on_source"])

    def test_a_stopped_group_shows_its_alarm_and_armed_moves_follow_its_members(self) -> None:
        self.estate.linked("redeployed", ["follower"])
        self.estate.members[-2].stopping.set()
        page = self.logged_in("operator", "/console/groups?group=follower")
        alarm = page.locator(".notice", has_text="the group has stopped")
        expect(alarm).to_contain_text("towpath cutover redeployed --group follower")
        expect(alarm).to_contain_text("critical since")
        self.assertEqual(faults(page), [])
        with page.expect_navigation():
            alarm.get_by_role("button", name="Review the fix").click()
        self.expect_result(page, "passed")
        expect(page.locator("form", has_text="Reason")).to_contain_text("towpath cutover redeployed --group follower")
        self.assertEqual(self.states("redeployed"), ["on_source"])
        page.goto(f"{self.estate.url}/console/groups?group=follower")
        click(page, "Arm the cutover")
        self.confirm(page, "Cut over when ready")
        expect(page.locator(".heading .badge")).to_have_text("done")
        page.goto(f"{self.estate.url}/console/groups?group=follower")
        click(page, "Arm the rollback")
        self.confirm(page, "Roll back when ready")
        page.goto(f"{self.estate.url}/console/groups?group=follower")
        expect(page.locator(".notice", has_text="Armed rollback")).to_contain_text("armed by the-operator")
        self.assertEqual(faults(page), [])
        follow(page, "Armed rollback")
        self.estate.consume("legacy", "redeployed", "follower")
        expect(page.locator(".heading .badge")).to_have_text("done")
        self.assertEqual(self.states("redeployed"), ["on_source"])

    def test_a_dry_run_is_void_once_a_colleague_has_moved_a_group(self):
        self.estate.linked("shared", ["mine", "theirs"])
        self.estate.towpath("cutover", "shared", "--group", "theirs")
        page = self.logged_in("operator", "/console/families/shared")
        click_other(page, "Cut over the groups")
        expect(page.get_by_role("button", name="Cut over", exact=True)).to_be_enabled()
        self.estate.towpath("rollback", "shared", "--group", "theirs")
        expect(page.locator("form", has_text="Reason")).to_contain_text("something has moved")
        self.assertEqual(self.post(page, f"{page.url}/run").status, 409)
        self.assertEqual(self.states("shared"), ["on_source", "on_source"])

    def test_a_wrong_plan_comes_back_with_its_error(self):
        page = self.logged_in("operator", "/console/link")
        plan = "\nfamily: typo\nsource: legacy\ntarget: towpath\ntopcs: [</textarea>]\n"
        page.get_by_label("Plan").fill(plan)
        click(page, "Check the plan")
        expect(page.locator(".notice")).to_contain_text("plan.yaml:5")
        expect(page.get_by_label("Plan")).to_have_value(plan)


class UntidyEstate(ConsoleTest):
    settings = {"catalogs": {}}
    TOPICS = [
        "shop.orders.enriched.v2_with_customer_segments",
        "CustomerLifetimeValuePredictionsBackfill2024",
        "product-recommendation-impressions-eu-central-1",
        "carts",
        "inventory_deltas",
        "searches",
        "x",
        "pricing.updates",
        "feedback-labels",
    ]

    def test_ten_families_are_migrated_and_completed_together_and_every_page_stays_readable(self):
        estate = self.estate
        estate.create_topic("empty")
        groups = {topic: f"{topic}_StreamProcessor" for topic in self.TOPICS[:4]}
        old = [estate.application(topic, [groups[topic]] if topic in groups else []) for topic in self.TOPICS]
        page = self.logged_in("approver")
        page.set_viewport_size(LAPTOP)
        expect(page.get_by_role("row", name="1 topic, 1 group")).to_have_count(4)
        expect(page.get_by_role("button", name="Migrate 10 families…")).to_be_visible()
        follow(page, "carts")
        click(page, "Migrate")
        self.confirm(page, "Migrate")
        page.goto("/console")
        expect(page.get_by_role("button", name="Migrate 9 families…")).to_be_visible()
        self.assertEqual(self.post(self.logged_in("viewer"), "/console/batches", command="migrate").status, 403)
        click(page, "Migrate 9 families…")
        expect(page.get_by_role("checkbox")).to_have_count(9)
        self.assertEqual(faults(page), [])
        self.assertEqual(self.post(self.logged_in("operator"), page.url, family="x").status, 409, "another user")
        page.get_by_role("checkbox", name="x", exact=True).uncheck()
        click(page, "Migrate")
        expect(page.get_by_role("link", name=re.compile("^(in progress|done)$"))).to_have_count(8)
        families = [family["family"] for family in estate.towpath("status")["families"]]
        self.assertEqual((len(families), "x" in families), (9, False))

        page.goto("/console")
        expect(page.locator(".tiles > div", has_text="Need attention")).to_have_text("Need attention0")
        expect(page.locator("body")).not_to_contain_text(re.compile("Scorecard|Tables"))
        self.assert_readable(page, families)

        for topic, group in groups.items():
            estate.consume("towpath", topic, group)
        for members in old:
            for member in members:
                member.stop()
        estate.towpath("migrate", *families)
        page.goto("/console")
        click(page, "Complete 9 families…")
        expect(page.get_by_role("checkbox")).to_have_count(9)
        page.get_by_label("Type the number").fill("8")
        click(page, "Complete")
        expect(page.locator(".notice")).to_contain_text("type the number of selected families: 9")
        follow(page, "Go back")
        page.get_by_label("Type the number").fill("9")
        click(page, "Complete")
        expect(page.get_by_role("link", name="done")).to_have_count(9)
        self.assert_readable(page, families)

    def assert_readable(self, page, families):
        paths = ["", "/map", "/brokers", "/history", "/evidence", "/estate-report"]
        longest = max(families, key=len)
        paths += [f"/families/{longest}{tab}" for tab in TABS] + ["/families/empty", f"/evidence/{longest}/report"]
        for path in paths:
            with self.subTest(path):
                page.goto(f"/console{path}")
                self.assertEqual(faults(page), [])


class Access(ConsoleTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.estate.linked("views", [HOSTILE])
        cls.estate.towpath("cutover", "views", "--reason", HOSTILE_REASON)
        cls.table_file = cls.estate.towpath("table", "draft", "--cluster", "legacy", "--topic", "views")["yaml"]
        cls.estate.towpath("table", "apply", "views.table.yaml", "--wait", "--reason", HOSTILE_REASON)
        cls.group = "/console/groups?" + urllib.parse.urlencode({"family": "views", "group": HOSTILE})

    def operations(self):
        return self.estate.towpath("operations", "--all")["operations"]

    def pages(self):
        move = next(it["id"] for it in self.operations() if it["verb"] == "cutover")
        others = ["", "/map", "/link", "/brokers", "/history", "/evidence", "/evidence/views", f"/operations/{move}"]
        others += ["/discovered?cluster=legacy&family=views", "/estate-report"]
        others += ["/tables", "/tables/kafka.views", "/evidence/kafka.views"]
        return [f"/console{path}" for path in others] + [f"/console/families/views{tab}" for tab in TABS] + [self.group]

    def await_scan(self, page):
        until("the scan has the group", lambda: "onerror" in page.request.get("/console/map").text())

    def test_an_operator_sees_no_records_and_makes_tables_only_of_listed_topics(self):
        request = self.visitor().request

        def post(role, path, body):
            headers = {"Authorization": f"Bearer {self.estate.tokens[role]}"}
            return request.post(f"/v1/tables{path}", data=body, headers=headers)

        file = {"file": "table.yaml", "yaml": self.table_file}
        for role, rows in [("operator", 0), ("approver", 5)]:
            self.assertEqual(len(post(role, "/preview", file).json()["rows"]), rows)
        file["yaml"] = self.table_file.replace("views", "reviews")
        for path, body in [("", file), ("/preview", file), ("/draft", {"cluster": "legacy", "topic": "reviews"})]:
            denied = post("operator", path, body)
            self.assertEqual((denied.status, "operator_topics" in denied.text()), (403, True))

    def test_each_role_has_its_buttons_and_the_server_enforces_it(self):
        for role, may_audit, may_operate, may_complete in [
            ("viewer", False, False, False),
            ("auditor", True, False, False),
            ("operator", True, True, False),
            ("approver", True, True, True),
        ]:
            with self.subTest(role):
                page = self.logged_in(role, self.group)
                for button, command, is_allowed in [
                    ("Roll back", "rollback", may_operate),
                    ("Complete this group", "complete", may_complete),
                ]:
                    form = page.locator("form", has=page.get_by_role("button", name=button, exact=True))
                    expect(form.get_by_role("button")).to_be_enabled(enabled=is_allowed)
                    expect(form.get_by_text("Requires the role")).to_have_count(0 if is_allowed else 1)
                    expect(form.locator("code")).to_contain_text(f"towpath {command} views --group")
                    response = self.post(page, "/console/commands", command=command, family="views", group=HOSTILE)
                    self.assertEqual(response.status, 200 if is_allowed else 403)
                for path in [
                    "evidence",
                    "evidence/views",
                    "evidence/views/bundle",
                    "evidence/views/csv",
                    "estate-report",
                ]:
                    self.assertEqual(page.request.get(f"/console/{path}").status, 200 if may_audit else 403, path)
        self.assertEqual(self.states("views"), ["on_target"])

    def test_one_user_cannot_run_the_dry_run_of_another(self):
        page = self.logged_in("operator", "/console/families/views")
        click_other(page, "Pause the mirror")
        self.expect_result(page, "passed")
        for role in ["viewer", "approver"]:
            self.assertEqual(self.post(self.logged_in(role), f"{page.url}/run").status, 409)
        self.assertEqual(self.estate.status("views")["link"]["state"], "mirroring")

    def test_a_session_is_a_protected_cookie_that_the_api_ignores_and_a_logout_ends(self):
        page = self.visitor()
        page.goto("/")
        page.get_by_label("Token").fill("not-a-token-of-this-service")
        click(page, "Log in")
        expect(page.locator(".notice")).to_contain_text("not valid")
        self.assertEqual((faults(page), page.context.cookies()), ([], []))

        page = self.logged_in("approver")
        [cookie] = page.context.cookies()
        self.assertEqual((cookie["httpOnly"], cookie["sameSite"]), (True, "Lax"))
        self.assertNotIn(self.estate.tokens["approver"], cookie["value"] + page.content())
        header = {"Cookie": f"{cookie['name']}={cookie['value']}"}
        self.assertEqual(page.request.get("/v1/status", headers=header).status, 401)
        self.assertEqual(page.request.get("/console", headers=header, max_redirects=0).status, 200)
        click(page, "Log out")
        self.assertEqual(page.request.get("/console", headers=header, max_redirects=0).status, 303)

    def test_another_site_can_link_to_a_page_but_cannot_submit_a_form(self):
        page = self.logged_in("approver")
        secret = page.locator("[name=csrf]").first.get_attribute("value")
        form = f"""<a href="{self.estate.url}/console/families/views">alert</a>
            <form method="post" action="{self.estate.url}/console/commands"><input name="command" value="diff">
            <input name="family" value="views"><input name="csrf" value="{secret}"><button>forged</button></form>"""

        class OtherSite(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n" + form.encode())

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), OtherSite)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        before = len(self.operations())
        # The browser sends the cookie with a form from another port of the same host.
        for host in ["localhost", "127.0.0.1"]:
            page.goto(f"http://{host}:{server.server_port}/")
            follow(page, "alert")
            expect(page.get_by_role("heading", level=1)).to_have_text("views")
            page.go_back()
            click(page, "forged")
            expect(page.locator(".notice")).to_contain_text("another site")
        for wrong in ["", self.logged_in("approver").locator("[name=csrf]").first.get_attribute("value")]:
            response = page.request.post(
                "/console/commands", form={"command": "diff", "family": "views", "csrf": wrong}
            )
            self.assertEqual(response.status, 403)
        self.assertEqual(len(self.operations()), before)

    def test_hostile_names_stay_text_in_pages_maps_commands_and_spreadsheets(self):
        page = self.logged_in("auditor")
        self.await_scan(page)
        for path in self.pages():
            self.assertEqual(page.goto(path).status, 200, path)
            self.assertEqual(page.locator("main img, main script").count(), 0, path)
        expect(page.get_by_role("heading", level=1)).to_have_text(HOSTILE)
        command = page.locator("form", has_text="Roll back").locator("code").text_content()
        words = subprocess.check_output(["sh", "-c", f"printf '%s\\n' {command}"], text=True).splitlines()
        self.assertEqual(words, ["towpath", "rollback", "views", "--group", HOSTILE, "--dry-run"])
        page.goto("/console/map")
        self.assertIn(f"group {HOSTILE}", page.locator(".map .node title").all_text_contents())
        page.goto("/console/history")
        expect(page.locator("tbody")).to_contain_text(HOSTILE_REASON)
        rows = list(
            csv.DictReader(page.request.get("/console/evidence/views/csv").body().decode("utf-8-sig").splitlines())
        )
        self.assertIn("'" + HOSTILE_REASON, [row["reason"] for row in rows])

    def test_no_page_has_a_serious_accessibility_finding_in_either_theme_or_width(self):
        for scheme, viewport in [("light", WIDE), ("dark", NARROW)]:
            page = self.logged_in("auditor", color_scheme=scheme)
            page.set_viewport_size(viewport)
            self.await_scan(page)
            for path in self.pages():
                with self.subTest(scheme=scheme, path=path):
                    page.goto(path)
                    self.assertEqual(faults(page), [])

    def test_the_keyboard_reaches_a_command_and_an_update_keeps_focus_and_typed_text(self):
        page = self.logged_in("operator", "/console/families/views")

        def tab_to(selector):
            until(
                selector,
                lambda: (
                    page.keyboard.press("Tab") or page.evaluate("it => document.activeElement.matches(it)", selector)
                ),
            )

        tab_to("[data-key='Other commands'] summary")
        page.keyboard.press("Enter")
        tab_to("[data-key='Pause the mirror'] button")
        with page.expect_navigation():
            page.keyboard.press("Enter")
        self.expect_result(page, "passed")
        tab_to("[name=reason]")
        page.keyboard.type("half a sen")
        expect(page.locator(".clock")).not_to_have_text(page.locator(".clock").text_content())
        expect(page.get_by_label("Reason")).to_be_focused()
        expect(page.get_by_label("Reason")).to_have_value("half a sen")

    def test_an_offset_is_translated(self):
        page = self.logged_in("viewer", "/console/families/views/offsets")
        page.get_by_label("Offset").fill("7")
        click(page, "Translate")
        expect(page.locator(".card .notice")).to_have_text("Offset 7 of views-0 on legacy is offset 7 on towpath.")


class Outage(ConsoleTest):
    def test_an_outage_is_never_green_and_recovery_sheets_and_history_outlast_a_restart(self):
        estate = self.estate
        estate.linked("carts", ["checkout"])
        estate.towpath("cutover", "carts", "--reason", "before the outage")
        page = self.logged_in("operator")
        row = page.get_by_role("row", name="carts")
        expect(row.locator(".good").first).to_be_visible()

        # A page that sent a request to a frozen cluster would wait for 30 seconds.
        for broker in [estate.source, estate.target]:
            broker.process.send_signal(signal.SIGSTOP)
        for path in ["", "/map", "/history", "/groups?group=checkout", *(f"/families/carts{tab}" for tab in TABS)]:
            self.assertEqual(page.request.get(f"/console{path}", timeout=5000).status, 200, path)
        estate.source.process.send_signal(signal.SIGCONT)
        estate.target.kill()
        expect(page.locator(".notice", has_text="towpath has been unreachable since")).to_be_visible()
        expect(row).to_contain_text("Outage")
        expect(row.locator(".good")).to_have_count(0)
        follow(page, "carts")
        expect(page.locator("form", has_text="Roll back the groups")).to_contain_text("is unreachable")
        self.assertEqual(faults(page), [])

        estate.service.process.terminate()
        estate.service.process.wait()
        expect(page.get_by_role("status")).to_contain_text("The figures on this page are stale")
        estate.service.start("/healthz")
        expect(page.get_by_role("status")).to_contain_text("Your session has ended")

        page = self.logged_in("operator", "/console/history")
        expect(page.get_by_role("row", name="cutover")).to_contain_text("before the outage")
        follow(page, "cutover")
        expect(page.locator("main")).to_contain_text(re.compile("Pause of checkout.*before the outage", re.S))
        page.goto("/console/families/carts/recovery")
        expect(page.locator("pre")).to_contain_text("kafka-consumer-groups.sh")
        click(page, "Roll back without the target")
        page.get_by_role("checkbox", name="The target is stopped").check()
        self.confirm(page, "Roll back without the target")
        self.expect_result(page, "done")
        estate.produce("legacy", "carts", ["afterwards"])
        until("the group consumes on the source", lambda: "afterwards" in estate.members[0].values)


class BehindProxy(ConsoleTest):
    settings = {"console": {"behind_tls_proxy": True, "session_ms": 60_000}}

    def test_the_cookie_is_secure_and_a_login_whose_cookie_is_dropped_says_so(self):
        page = self.visitor()
        response = page.request.post("/console/login", form={"token": self.estate.tokens["viewer"]}, max_redirects=0)
        self.assertRegex(response.headers["set-cookie"], "Max-Age=60;.*; Secure$")
        page.context.clear_cookies()
        page.goto(response.headers["location"])
        expect(page.locator(".notice")).to_contain_text("did not return the session cookie")


class Demo(unittest.TestCase):
    def test_the_demo_shows_every_stage_and_a_visitor_moves_a_family_without_a_login(self):
        demo = subprocess.Popen([BINARY, "demo", "--console", "--json"], stdout=subprocess.PIPE)
        self.addCleanup(demo.stdout.close)
        self.addCleanup(demo.kill)
        page = BROWSER.new_page()
        self.addCleanup(page.close)
        page.goto(json.loads(demo.stdout.readline())["console"])
        for family, stage in [("inventory", "Unplanned"), ("searches", "Partly moved"), ("experiments", "Completed")]:
            expect(page.get_by_role("row", name=family)).to_contain_text(stage, timeout=2 * WAIT_MS)
        self.assertEqual(page.request.get(page.url, headers={"Host": "rebound.example"}).status, 403)
        follow(page, "carts")
        click_other(page, "Cut over the groups")
        click(page, "Cut over")
        expect(page.locator(".heading .badge")).to_have_text("done")
        demo.send_signal(signal.SIGINT)
        self.assertEqual(demo.wait(60), 0)
