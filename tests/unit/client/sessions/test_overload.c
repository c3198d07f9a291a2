/* Tests that an overloaded or unreachable server causes no security event, and that
 * nothing is lost once it recovers. */
#include "client/sessions/group_table.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, CAROL, LAPTOP, DEVICES, OUTAGE_MINUTES = 20 };

static struct sessions_fixture *start(void)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, DEVICES, 1);
	fixture_advance_ms(f, 1000);
	return f;
}

static void finish_without_security_events(struct sessions_fixture *f)
{
	for (unsigned i = 0; i < DEVICES; i++) {
		assert_string_equal(f->devices[i].alarm, "");
		assert_int_equal(f->devices[i].identity_events, 0);
		assert_int_equal(f->devices[i].unreadable, 0);
		assert_int_equal(f->devices[i].rejected, 0);
		assert_false(sessions_unlisted(f->devices[i].sessions));
	}
	sessions_fixture_release(f);
	free(f);
}

/* Bob needs a group's history, a device list and prekeys while his requests for `path` fail. */
static void check_outage(const char *path, unsigned status, const char *body)
{
	struct sessions_fixture *f = start();
	struct test_device *bob = &f->devices[BOB];

	bob->outage = (struct fixture_outage){ .path = path, .body = body, .status = status };
	fixture_create_group(f, ALICE, 1 << CAROL);
	fixture_run(f);
	fixture_change_group(f, ALICE, f->group, GROUPCHANGE_ADD, 1 << BOB);
	fixture_run(f);
	fixture_send_group_text(f, ALICE, f->group, "to the group");
	fixture_send_text(f, BOB, LAPTOP, "direct");
	for (unsigned i = 0; i < OUTAGE_MINUTES; i++)
		fixture_advance_ms(f, 60000);
	assert_true(bob->outage.failures > 1);
	bob->outage.path = NULL;
	for (unsigned i = 0; i < 3; i++)
		fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(bob), "to the group\n");
	assert_string_equal(received_text(&f->devices[LAPTOP]), "direct\n");
	finish_without_security_events(f);
}

static void temporary_failures_are_retried_without_an_alert(void **state)
{
	static const char *const paths[] = { "/v1/", "/changes", "/take" };
	static const unsigned statuses[] = { 0, 401, 408, 425, 429, 500, 502, 503, 504 };

	(void)state;
	for (unsigned i = 0; i < sizeof paths / sizeof *paths; i++)
		for (unsigned k = 0; k < sizeof statuses / sizeof *statuses; k++)
			check_outage(paths[i], statuses[k], "<h1>Try again</h1>");
}

static void page_of_a_proxy_is_not_a_false_group_history(void **state)
{
	(void)state;
	check_outage("/changes", 200, "<h1>Down for maintenance</h1>");
	check_outage("/changes", 302, "");
	check_outage("/changes", 403, "{\"message\":\"blocked by the firewall\"}");
}

/* Bob joins a group with a history of several batches. The page at `from` fails at first. */
static void check_interrupted_history(unsigned from, unsigned status)
{
	struct sessions_fixture *f = start();
	struct test_device *bob = &f->devices[BOB];
	char path[32];

	snprintf(path, sizeof path, "/changes?from=%u&", from);
	f->changes_per_page = 2;
	bob->outage = (struct fixture_outage){ .path = path, .body = "", .status = status };
	fixture_create_group(f, ALICE, 1 << CAROL);
	fixture_run(f);
	for (unsigned i = 0; i <= 20; i++) {
		fixture_change_group(f, ALICE, f->group,
				     i % 2 ? GROUPCHANGE_REMOVE : GROUPCHANGE_ADD,
				     1 << (i < 20 ? LAPTOP : BOB));
		fixture_run(f);
	}
	fixture_send_group_text(f, ALICE, f->group, "to the group");
	fixture_advance_ms(f, 60000);
	assert_true(bob->outage.failures > 0);
	assert_int_equal(groups_find(bob->sessions, f->group)->state.epoch, from - 1);
	bob->outage.path = NULL;
	fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(bob), "to the group\n");
	assert_int_equal(sessions_group_state(bob->sessions, f->group)->epoch, 22);
	finish_without_security_events(f);
}

static void history_of_many_pages_resumes_after_a_failure_at_any_page(void **state)
{
	(void)state;
	for (unsigned from = 3; from <= 21; from += 2) {
		check_interrupted_history(from, 503);
		check_interrupted_history(from, 403);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(temporary_failures_are_retried_without_an_alert),
		cmocka_unit_test(page_of_a_proxy_is_not_a_false_group_history),
		cmocka_unit_test(history_of_many_pages_resumes_after_a_failure_at_any_page),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
