/* Tests operations and security events when several processes share a device. */
#include "client/sessions/manager_impl.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static void on_response(struct runtime_op *op, const struct runtime_response *r)
{
	(void)r;
	runtime_op_succeed(op);
}

static void send_request(struct runtime_op *op)
{
	runtime_op_request(op, &(struct runtime_request){ .method = "GET", .path = "/v1/state" },
			   on_response);
}

/* The response would otherwise reach a callback that uses the freed session manager. */
static void suspension_cancels_the_request_in_flight(void **state)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = send_request };
	struct runtime_fixture f = { 0 };
	struct runtime_op *op;

	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_process_close(&f.main); /* it would never hand the device over */
	runtime_process_open(&f.main, &f, NULL);
	f.q = f.main.q;
	op = runtime_op_start(f.q, &type, NULL);
	send_request(op);
	runtime_fixture_advance(&f, 5000);
	assert_int_not_equal(f.in_flight, 0);
	f.lock_wanted = true;
	runtime_run(f.q);
	assert_null(f.q->sessions);
	assert_int_equal(f.in_flight, 0);
	f.lock_wanted = false;
	runtime_fixture_advance(&f, 100);
	assert_true(f.q->sessions && op->call);
	runtime_fixture_release(&f);
}

static void identity_change_reaches_other_processes_and_survives_an_exit(void **state)
{
	struct runtime_process other;
	struct runtime_fixture f;

	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_fixture_events(&f.main);
	runtime_process_open(&other, &f, NULL);
	sessions_emit(f.q->sessions, SESSIONS_EV_IDENTITY, 0x200, NULL);
	assert_string_equal(runtime_fixture_events(&f.main), "identity-changed\n");
	assert_string_equal(runtime_fixture_events(&other), "identity-changed\n");
	runtime_process_close(&other);
	sessions_emit(f.q->sessions, SESSIONS_EV_ALARM, 0x200, "forged");
	runtime_fixture_restart(&f, 0);
	assert_string_equal(runtime_fixture_events(&f.main), "alarm\n");
	runtime_fixture_restart(&f, 0);
	assert_string_equal(runtime_fixture_events(&f.main), "");
	runtime_fixture_release(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(suspension_cancels_the_request_in_flight),
		cmocka_unit_test(identity_change_reaches_other_processes_and_survives_an_exit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
