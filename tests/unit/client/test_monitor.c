/* Tests the scheduling of the daily audit of the key log. */
#include "client/account/account.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* Only an attempt that has ended can cause a warning. The fixture never responds. */
static void server_cannot_keep_an_audit_running(void **state)
{
	struct runtime_fixture f;

	(void)state;
	runtime_fixture_init(&f, 1);
	sessions_on_list_published(f.q->sessions, 1);
	monitor_start(f.q);
	runtime_fixture_advance(&f, 60000);
	assert_true(f.q->account_module->monitor.running);
	runtime_fixture_advance(&f, 3600000);
	runtime_run(f.q);
	assert_false(f.q->account_module->monitor.running);
	runtime_fixture_release(&f);
}

static unsigned warnings;

static void count_warning(struct quipu *q, const struct quipu_event *event, void *arg)
{
	(void)q;
	(void)arg;
	warnings += event->type == QUIPU_EVENT_WARNING &&
		    strcmp(event->error->name, "key-log-unchecked") == 0;
}

static void attempt_that_a_change_of_number_aborts_causes_no_warning(void **state)
{
	struct runtime_fixture f;

	(void)state;
	runtime_fixture_init(&f, 1);
	f.main.on_event = count_warning;
	sessions_on_list_published(f.q->sessions, 1);
	monitor_restart(f.q, "+46705580001");
	monitor_start(f.q);
	monitor_set_pending_change(f.q, &(struct number_change){ "+46705580002", "verification" });
	runtime_fixture_advance(&f, 0);
	monitor_warn_if_failing(f.q);
	runtime_fixture_advance(&f, 0);
	assert_int_equal(warnings, 0);

	monitor_start(f.q);
	runtime_fixture_advance(&f, 3600000);
	monitor_warn_if_failing(f.q);
	runtime_fixture_advance(&f, 0);
	assert_int_equal(warnings, 1);
	runtime_fixture_release(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(server_cannot_keep_an_audit_running),
		cmocka_unit_test(attempt_that_a_change_of_number_aborts_causes_no_warning),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
