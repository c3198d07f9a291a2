/* Tests the router's limit on the bytes of waiting calls. */
#include "base/alloc.h"
#include "services/account/account.h"
#include "tests/lib/three_nodes.h"

#include <stdlib.h>

static void test_a_router_full_of_messages_still_removes_a_device(void **state)
{
	struct device_remove_request removal = { .account = 7, .device = 1 };
	void *body = xcalloc(1, ROUTER_BYTES_MAX);
	struct router_call *large, *small;
	struct router *router;

	(void)state;
	start_three_nodes(1, 1, false);
	router = &cluster->nodes[1].route;
	large = router_alloc(router);
	assert_int_equal(router_append_body(router, large, body, ROUTER_BYTES_MAX), 0);
	assert_int_equal(router_append_body(router, large, body, 1), ERR_FULL);

	small = router_alloc(router);
	small->cb = router_complete;
	assert_int_equal(router_start(router, small, device_remove(&removal, NULL)), 0);

	router_free(router, large);
	free(body);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(test_a_router_full_of_messages_still_removes_a_device,
					  teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
