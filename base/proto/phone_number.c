/* Normalizes phone numbers with the metadata of Google's libphonenumber (phone_metadata.tbl).
 *
 * The metadata describes numbers with regular expressions. They are interpreted in place, so there
 * is nothing to initialize, and each call takes microseconds. */
#include "base/proto/phone_number.h"
#include "base/codec/utf8.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define DIGITS_MAX 24 /* including any national prefix; positions must fit in 32 bits */

/* The numbering plan of a country code. Lengths and patterns exclude that code. */
static const struct plan {
	uint16_t code;
	char country[3]; /* the main one, if several share the code */
	uint8_t min, max, mobile_min, mobile_max;
	const char *numbers; /* matches at least all assigned numbers */
	const char *prefix;  /* the national prefix with any carrier code, or "" */
	const char *areas;   /* Argentina's area codes, otherwise "" */
} plans[] = {
#define PLAN(...) { __VA_ARGS__ },
#define REGION(...)
#define ZERO(c)
#include "base/proto/phone_metadata.tbl"
};

/* The other countries that share a code, where the leading digits identify them. */
static const struct {
	uint16_t code;
	char country[3];
	const char *leading_digits;
} regions[] = {
#define PLAN(...)
#define REGION(...) { __VA_ARGS__ },
#define ZERO(c)
#include "base/proto/phone_metadata.tbl"
};

/* The zero of each script. The other nine digits follow it. */
static const uint32_t zeros[] = {
#define PLAN(...)
#define REGION(...)
#define ZERO(c) c,
#include "base/proto/phone_metadata.tbl"
};

/* ---- Patterns ---------------------------------------------------------------------------- */

/* A pattern consists of digits, `d` for any digit, [classes], (groups), `|`, `?` and {m,n}. The
 * matching functions map a set of positions in `digits`, one bit each, to the positions at which
 * a match from any of them ends, and advance *pattern. There is no backtracking. */
static uint32_t match_alternatives(const char **pattern, const char *digits, uint32_t from);

static uint32_t match_atom(const char **pattern, const char *digits, uint32_t from)
{
	const char *p = *pattern;
	uint32_t accepted = 0, to = 0;

	if (*p == '(') {
		++*pattern;
		to = match_alternatives(pattern, digits, from);
		++*pattern;
		return to;
	}
	if (*p == '[') {
		for (p++; *p != ']'; p++)
			if (*p == '-')
				accepted |= (1u << (p[1] & 15)) - (1u << (p[-1] & 15));
			else
				accepted |= 1u << (*p - '0');
	} else {
		accepted = *p == 'd' ? ~0u : 1u << (*p - '0');
	}
	*pattern = p + 1;
	for (unsigned i = 0; from >> i && digits[i]; i++)
		to |= (from >> i & accepted >> (digits[i] - '0') & 1) << (i + 1);
	return to;
}

static uint32_t match_repetition(const char **pattern, const char *digits, uint32_t from)
{
	const char *atom = *pattern;
	uint32_t at = match_atom(pattern, digits, from), to = 0;
	unsigned long min, max;
	char *end;

	if (**pattern == '?') {
		++*pattern;
		return at | from;
	}
	if (**pattern != '{')
		return at;
	min = max = strtoul(*pattern + 1, &end, 10);
	if (*end == ',')
		max = strtoul(end + 1, &end, 10);
	*pattern = end + 1;
	for (unsigned long count = 1; at && count <= max; count++) {
		const char *again = atom;

		if (count >= min)
			to |= at;
		at = match_atom(&again, digits, at);
	}
	return min ? to : to | from;
}

static uint32_t match_alternatives(const char **pattern, const char *digits, uint32_t from)
{
	for (uint32_t to = 0;; ++*pattern) {
		uint32_t at = from;

		while (!strchr("|)", **pattern))
			at = match_repetition(pattern, digits, at);
		to |= at;
		if (**pattern != '|')
			return to;
	}
}

/* Returns the nonzero lengths, one bit each, of the prefixes of `digits` that match. */
static uint32_t match_prefixes(const char *pattern, const char *digits)
{
	return match_alternatives(&pattern, digits, 1) & ~1u;
}

static bool matches(const char *pattern, const char *digits)
{
	return match_prefixes(pattern, digits) >> strlen(digits) & 1;
}

/* ---- Reading the digits ------------------------------------------------------------------ */

static bool is_ignored(uint32_t c)
{
	static const uint16_t ranges[][2] = {
		{ 0x00a0, 0x00a0 }, /* no-break space */
		{ 0x00ad, 0x00ad }, /* soft hyphen */
		{ 0x061c, 0x061c }, /* Arabic letter mark */
		{ 0x2000, 0x2015 }, /* spaces, joiners, direction marks and dashes */
		{ 0x202a, 0x202f }, /* direction embeddings, narrow no-break space */
		{ 0x205f, 0x2060 }, /* mathematical space, word joiner */
		{ 0x2066, 0x2069 }, /* direction isolates */
		{ 0x2212, 0x2212 }, /* minus sign */
		{ 0x3000, 0x3000 }, /* ideographic space */
		{ 0x30fc,
		  0x30fc }, /* prolonged sound mark, which Japanese keyboards give for "-" */
		{ 0xfeff, 0xfeff }, /* byte order mark */
	};

	for (size_t i = 0; i < sizeof ranges / sizeof ranges[0]; i++)
		if (c >= ranges[i][0] && c <= ranges[i][1])
			return true;
	return c < 0x80 && strchr(" \t\r\n-./()[]", (int)c);
}

/* Decodes valid UTF-8, and maps the digits of all scripts and the full-width forms to ASCII. */
static uint32_t next_char(const char **text)
{
	uint32_t c = (uint8_t)*(*text)++;
	unsigned more = (c >= 0xc0) + (c >= 0xe0) + (c >= 0xf0);

	if (!more)
		return c;
	for (c &= 0x3fu >> more; more; more--)
		c = c << 6 | (*(*text)++ & 0x3f);
	for (size_t i = 0; i < sizeof zeros / sizeof zeros[0]; i++)
		if (c - zeros[i] < 10)
			return '0' + c - zeros[i];
	return c >= 0xff01 && c <= 0xff5e ? c - 0xff01 + '!' : c;
}

static const char *read_digits(char digits[DIGITS_MAX + 1], const char *text)
{
	size_t len = strnlen(text, PHONE_INPUT_MAX + 1), n = 0;
	bool plus = false;

	if (len > PHONE_INPUT_MAX || !utf8_valid(text, len))
		return "the phone number is too long or is not valid UTF-8";
	while (*text) {
		uint32_t c = next_char(&text);

		if (is_ignored(c))
			continue;
		if (!plus && (c == 't' || c == 'T') && strncasecmp(text, "el:", 3) == 0)
			text += 3;
		else if (!plus && c == '+')
			plus = true;
		else if (!plus)
			break;
		else if (c < '0' || c > '9')
			return "the phone number may contain only digits and punctuation";
		else if (n == DIGITS_MAX)
			return "the phone number is too long";
		else
			digits[n++] = (char)c;
	}
	digits[n] = 0;
	return n ? NULL : "the phone number must begin with + and a country code";
}

/* ---- Normalizing ------------------------------------------------------------------------- */

/* No country code is a prefix of another. Sets *national to the digits after the code. */
static const struct plan *find_plan(char *digits, char **national)
{
	unsigned code = 0;

	for (unsigned n = 0; n < 3 && digits[n] && digits[0] != '0'; n++) {
		code = code * 10 + (unsigned)(digits[n] - '0');
		*national = digits + n + 1;
		for (size_t i = 0; i < sizeof plans / sizeof plans[0]; i++)
			if (plans[i].code == code)
				return &plans[i];
	}
	return NULL;
}

static bool has_mobile_length(const struct plan *plan, const char *national)
{
	return strlen(national) >= plan->mobile_min && strlen(national) <= plan->mobile_max;
}

static bool has_possible_length(const struct plan *plan, const char *national)
{
	return strlen(national) >= plan->min && strlen(national) <= plan->max;
}

/* Within Argentina, a mobile number is dialed as area code, 15 and subscriber number. From abroad,
 * a 9 before the area code replaces the 15. Many people write both. */
static char *convert_argentine_mobile(const struct plan *plan, char *national)
{
	char *area = national + (*national == '0' || *national == '9');
	uint32_t ends = match_prefixes(plan->areas, area);

	for (unsigned n = 1; ends >> n && strlen(area) == plan->mobile_max + 1u; n++) {
		if (!(ends >> n & 1) || strncmp(area + n, "15", 2) != 0)
			continue;
		memmove(area + 2, area, n);
		area[1] = '9';
		return area + 1;
	}
	return national;
}

/* Returns the national significant number. Digits that look like a national prefix are kept if
 * they can start a number of this length, as the 8 of Russia's +7 800 numbers does. */
static char *strip_prefix(const struct plan *plan, char *national)
{
	char *best = national;
	unsigned best_rank = 0;
	uint32_t ends;

	if (matches(plan->numbers, national) && has_mobile_length(plan, national))
		return national;
	ends = match_prefixes(plan->prefix, national);
	/* An optional carrier code gives several candidates. Prefer a mobile number. */
	for (unsigned n = 1; ends >> n; n++) {
		char *rest = national + n;
		unsigned rank;

		if (!(ends >> n & 1) || !has_possible_length(plan, rest))
			continue;
		rank = 1 + 2 * matches(plan->numbers, rest) + has_mobile_length(plan, rest);
		if (rank > best_rank) {
			best = rest;
			best_rank = rank;
		}
	}
	if (best_rank == 1 && has_mobile_length(plan, national))
		return national;
	return best_rank <= 2 && matches(plan->numbers, national) ? national : best;
}

static const char *find_country(const struct plan *plan, const char *national)
{
	for (size_t i = 0; i < sizeof regions / sizeof regions[0]; i++)
		if (regions[i].code == plan->code &&
		    match_prefixes(regions[i].leading_digits, national))
			return regions[i].country;
	return plan->country;
}

const char *phone_number_parse(struct phone_number *number, const char *text)
{
	char digits[DIGITS_MAX + 1], *national = NULL, *previous;
	const char *cause = read_digits(digits, text);
	const struct plan *plan = cause ? NULL : find_plan(digits, &national);

	if (!plan)
		return cause ? cause : "the phone number has an unknown country code";
	/* Repeating the steps until nothing changes makes the function idempotent. */
	do {
		previous = national;
		national = strip_prefix(plan, convert_argentine_mobile(plan, national));
	} while (national != previous);
	if (!has_possible_length(plan, national) ||
	    snprintf(number->e164, PHONE_E164_SIZE, "+%u%s", plan->code, national) >=
		    PHONE_E164_SIZE)
		return "the phone number has an invalid length for its country";
	if (*national == '0' && !matches(plan->numbers, national))
		return "the phone number has a 0 after the country code, or an invalid length";
	number->digits = strtoull(number->e164 + 1, NULL, 10);
	number->country = find_country(plan, national);
	number->mobile_length = has_mobile_length(plan, national);
	return NULL;
}

const char *phone_number_parse_dialed(struct phone_number *number, const char *text,
				      const char *home)
{
	char digits[DIGITS_MAX + 1], international[PHONE_INPUT_MAX + 3], *national;
	const struct plan *plan = read_digits(digits, home) ? NULL : find_plan(digits, &national);
	const char *exit_code;

	snprintf(international, sizeof international, "+%s", text);
	if (!plan || read_digits(digits, international))
		return phone_number_parse(number, text);
	exit_code = plan->code == 1 ? "011" : "00";
	if (strncmp(digits, exit_code, strlen(exit_code)) == 0)
		snprintf(international, sizeof international, "+%s", digits + strlen(exit_code));
	else
		snprintf(international, sizeof international, "+%u%s", plan->code, digits);
	return phone_number_parse(number, international);
}
