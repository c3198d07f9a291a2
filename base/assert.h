/* Assertions, enabled in every build. A violated invariant aborts the process, which recovers
 * its state from the journal when it restarts.
 *
 *   AN(x)           asserts that x is non-zero
 *   AZ(x)           asserts that x is zero
 *   WRONG(message)  marks unreachable code */
#ifndef QUIPU_BASE_ASSERT_H
#define QUIPU_BASE_ASSERT_H

[[noreturn, gnu::cold]] void assert_fail(const char *expr, const char *file, int line,
					 const char *func);

/* Passes the message of a failed assertion to `report` instead of writing it to stderr. NULL
 * restores the default. `report` must not allocate memory. */
void assert_set_reporter(void (*report)(const char *message));

#define AN(x)                                                          \
	do {                                                           \
		if (__builtin_expect(!(x), 0))                         \
			assert_fail(#x, __FILE__, __LINE__, __func__); \
	} while (0)
#define AZ(x)                                                                   \
	do {                                                                    \
		if (__builtin_expect(!!(x), 0))                                 \
			assert_fail("!(" #x ")", __FILE__, __LINE__, __func__); \
	} while (0)
#define WRONG(message) assert_fail(message, __FILE__, __LINE__, __func__)

#endif
