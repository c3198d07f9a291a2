/* Tests the state, buffers and cleanup functions that handlers attach to a request. */
#include "gateway/http/state.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

struct first {
	uint64_t value;
};

struct second {
	uint64_t value;
};

static uint64_t cleaned; /* one digit for each cleanup that has run */

static void clean_first(struct http_req *r)
{
	cleaned = cleaned * 10 + HTTP_STATE(r, first)->value;
}

static void clean_second(struct http_req *r)
{
	cleaned = cleaned * 10 + HTTP_STATE(r, second)->value;
}

static void test_each_type_has_its_own_zeroed_and_counted_state(void **state)
{
	struct http_req r = { 0 };
	struct buf *b = http_buffer(&r);

	(void)state;
	HTTP_STATE(&r, first)->value = 7;
	assert_int_equal(HTTP_STATE(&r, second)->value, 0);
	assert_int_equal(HTTP_STATE(&r, first)->value, 7);
	buf_extend(b, 1000);
	assert_int_equal(http_state_bytes(&r), b->cap + 16);
	http_state_release(&r);
	assert_int_equal(http_state_bytes(&r), 0);
}

static void test_cleanups_run_once_in_reverse_before_the_state_is_freed(void **state)
{
	struct http_req r = { 0 };

	(void)state;
	http_add_cleanup(&r, clean_first);
	http_add_cleanup(&r, clean_second);
	HTTP_STATE(&r, first)->value = 1;
	HTTP_STATE(&r, second)->value = 2;
	http_state_release(&r);
	http_state_release(&r);
	assert_int_equal(cleaned, 21);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_each_type_has_its_own_zeroed_and_counted_state),
		cmocka_unit_test(test_cleanups_run_once_in_reverse_before_the_state_is_freed),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
