/* Tests the dates that the account state records for a device. */
#include "client/account/device_info.h"
#include "client/e2ee/pairwise/keyring.h"
#include "client/sessions/account_state.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static void device_gets_no_future_dates_from_the_server_clock(void **state)
{
	const uint64_t ahead_ms = 7300 * KEYRING_DAY_MS;
	const struct crdt *account;
	struct runtime_fixture f;
	const uint8_t *key;
	uint64_t added_ms;

	(void)state;
	runtime_fixture_init(&f, 1);
	key = sessions_identity(f.q->sessions)->ik.public;
	added_ms = f.now_ms;
	f.now_ms += ahead_ms;
	f.clock_error_ms = -(int64_t)ahead_ms;
	runtime_fixture_go_live(&f);
	AZ(runtime_enter(f.q, 0, NULL));
	device_info_on_linking(f.q, key, "laptop");
	f.now_ms += KEYRING_DAY_MS;
	device_info_poll(f.q);
	AZ(runtime_leave(f.q, 0, NULL));
	account = runtime_account_state(f.q);
	assert_int_equal(crdt_find(account, CRDT_DEVICE_ADDED, bytes_of(key, 8))->number, added_ms);
	assert_int_equal(crdt_find(account, CRDT_DEVICE_ACTIVE, bytes_of(key, 8))->number,
			 added_ms + KEYRING_DAY_MS);
	runtime_fixture_release(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(device_gets_no_future_dates_from_the_server_clock),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
