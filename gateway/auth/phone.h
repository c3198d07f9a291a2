/* Phone numbers as ITU-T E.164 has them: "+", the country's code, the rest; 15 digits
 * at most.  Which countries there are and how long their mobile numbers can be is in
 * country.tbl. */
#ifndef QUIPU_GATEWAY_AUTH_PHONE_H
#define QUIPU_GATEWAY_AUTH_PHONE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PHONE_MAX 24 /* bytes of a number's text with its NUL */

struct phone {
	uint64_t digits;     /* without the +; never begins with 0 */
	const char *prefix;  /* "1876": what caps count by */
	const char *country; /* "JM" */
};

/* Blanks, dashes, dots and brackets between the digits are passed over.  false: no
 * international number, or of no known country or length; *why: a static sentence. */
bool phone_parse(struct phone *p, const char *text, const char **why);
/* The same of bare digits. */
bool phone_of(struct phone *p, uint64_t digits);
/* "+46701234567" */
void phone_text(uint64_t digits, char out[PHONE_MAX]);

#endif
