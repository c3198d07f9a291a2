#include "gateway/auth/phone.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct country {
	const char *prefix, *name;
	uint8_t least, most;
} countries[] = {
#define X(prefix, name, least, most) { prefix, name, least, most },
#include "gateway/auth/country.tbl"
#undef X
};

static const struct country *country_of(const char *digits)
{
	const struct country *best = NULL;
	size_t i, n, len = 0;

	for (i = 0; i < sizeof countries / sizeof countries[0]; i++) {
		n = strlen(countries[i].prefix);
		if (n > len && strncmp(digits, countries[i].prefix, n) == 0) {
			best = &countries[i];
			len = n;
		}
	}
	return best;
}

bool phone_of(struct phone *p, uint64_t digits)
{
	const struct country *c;
	char text[PHONE_MAX];
	size_t n;

	phone_text(digits, text);
	c = country_of(text + 1);
	n = strlen(text + 1);
	if (!c || n < c->least || n > c->most)
		return false;
	p->digits = digits;
	p->prefix = c->prefix;
	p->country = c->name;
	return true;
}

bool phone_parse(struct phone *p, const char *text, const char **why)
{
	uint64_t digits = 0;
	unsigned n = 0;

	*why = "a number begins with + and the country's code";
	if (*text++ != '+' || *text < '1' || *text > '9')
		return false;
	for (; *text; text++) {
		if (*text >= '0' && *text <= '9') {
			digits = digits * 10 + (uint64_t)(*text - '0');
			if (++n > 15)
				break;
		} else if (!strchr(" -.()", *text)) {
			break;
		}
	}
	*why = "a number has 15 digits at most, and nothing else";
	if (*text)
		return false;
	*why = "no mobile number of that beginning has this length";
	return phone_of(p, digits);
}

void phone_text(uint64_t digits, char out[PHONE_MAX])
{
	snprintf(out, PHONE_MAX, "+%" PRIu64, digits);
}
