/* Tests operations and security events when several processes share a device. */
#include "client/sessions/manager_impl.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static void on_response(struct core_op *op, const struct core_response *r)
{
	(void)r;
	core_op_succeed(op);
}

static void send_request(struct core_op *op)
{
	core_op_request(op, &(struct core_request){ .method = "GET", .path = "/v1/state" },
			on_response);
}

/* The response would otherwise reach a callback that uses the freed messenger. */
static void suspension_cancels_the_request_in_flight(void **state)
{
	static const struct core_op_type type = { .size = sizeof(struct core_op),
						  .needs = CORE_ACTIVE | CORE_DEVICE,
						  .resume = send_request };
	struct core_fixture f = { 0 };
	struct core_op *op;

	(void)state;
	core_fixture_init(&f, 1);
	core_process_close(&f.main); /* it would never hand the device over */
	core_process_open(&f.main, &f, NULL);
	f.q = f.main.q;
	op = core_op_start(f.q, &type, NULL);
	send_request(op);
	core_fixture_advance(&f, 5000);
	assert_int_not_equal(f.in_flight, 0);
	f.lock_wanted = true;
	core_run(f.q);
	assert_null(f.q->messenger);
	assert_int_equal(f.in_flight, 0);
	f.lock_wanted = false;
	core_fixture_advance(&f, 100);
	assert_true(f.q->messenger && op->call);
	core_fixture_release(&f);
}

static void identity_change_reaches_other_processes_and_survives_an_exit(void **state)
{
	struct core_process other;
	struct core_fixture f;

	(void)state;
	core_fixture_init(&f, 1);
	core_fixture_events(&f.main);
	core_process_open(&other, &f, NULL);
	messenger_emit(f.q->messenger, MESSENGER_EV_IDENTITY, 0x200, NULL);
	assert_string_equal(core_fixture_events(&f.main), "identity-changed\n");
	assert_string_equal(core_fixture_events(&other), "identity-changed\n");
	core_process_close(&other);
	messenger_emit(f.q->messenger, MESSENGER_EV_ALARM, 0x200, "forged");
	core_fixture_restart(&f, 0);
	assert_string_equal(core_fixture_events(&f.main), "alarm\n");
	core_fixture_restart(&f, 0);
	assert_string_equal(core_fixture_events(&f.main), "");
	core_fixture_release(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(suspension_cancels_the_request_in_flight),
		cmocka_unit_test(identity_change_reaches_other_processes_and_survives_an_exit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
