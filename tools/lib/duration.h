/* Durations in command-line arguments: "30s", "5m", "8h", "1d", "2w". */
#ifndef QUIPU_TOOLS_LIB_DURATION_H
#define QUIPU_TOOLS_LIB_DURATION_H

#include <stdint.h>

#define DURATION_MAX_S (3660ull * 86400) /* ten years, with their leap days */

/* Parses a duration from 1 s to DURATION_MAX_S. Returns false if it is malformed or out of
 * range. */
bool duration_parse(const char *text, uint64_t *seconds);

/* Like duration_parse(), but also accepts "off" and "0". Returns 0, or reports a usage error and
 * returns its exit status. */
int duration_parse_argument(const char *text, uint32_t *seconds);

/* Formats a nonzero duration in the largest unit that divides it exactly: "1 week", "90 minutes".
 * The result of this function and the next is valid until it is called again. */
const char *duration_format(uint64_t seconds);

/* Describes the effect of a disappearing-message timer, which is off if `seconds` is 0. */
const char *duration_describe_timer(uint32_t seconds);

#endif
