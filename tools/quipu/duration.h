/* Durations in command-line arguments: "30s", "5m", "8h", "1d", "2w". */
#ifndef QUIPU_TOOLS_QUIPU_DURATION_H
#define QUIPU_TOOLS_QUIPU_DURATION_H

#include <stdbool.h>
#include <stdint.h>

#define DURATION_MAX_S (520ull * 7 * 86400) /* ten years */

/* Parses a duration from 1 s to DURATION_MAX_S. Returns false if it is malformed or out of
 * range. */
bool duration_parse(const char *text, uint64_t *seconds);

/* Formats a duration in the largest unit that divides it exactly: "1 week", "90 minutes". */
void duration_format(char out[32], uint64_t seconds);

#endif
