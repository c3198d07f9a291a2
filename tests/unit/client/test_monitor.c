/* Tests the scheduling of the daily audit of the key log. */
#include "client/account/account.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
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

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(server_cannot_keep_an_audit_running),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
