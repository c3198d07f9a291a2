/* SMS providers, which deliver verification codes. registration.provider selects one:
 *
 *   log      For development. Logs the code and appends {to, text, code, time} as a line of JSON
 *            to sms.log in the data directory (mode 0600).
 *   webhook  Posts {to, text, code, locale, ref} to registration.url, with the bearer token from
 *            registration.secret. A 428 response with {token, kinds, detail} demands a challenge,
 *            such as a CAPTCHA. The next request carries the solution in `answer`.
 *   twilio   Posts to Twilio's Messages resource, or to a compatible service.
 *
 * A 2xx status means success, and 400, 404, 410 or 422 means that the number is invalid. All
 * other errors, including timeouts, are temporary. */
#ifndef QUIPU_GATEWAY_AUTH_SMS_H
#define QUIPU_GATEWAY_AUTH_SMS_H

#include "base/buf.h"
#include "base/err.h"
#include "base/proto/phone_number.h"

#define SMS_SOLUTION_MAX 2048 /* characters */

enum sms_outcome {
	SMS_ACCEPTED,
	SMS_REJECTED,  /* permanent failure for this number */
	SMS_RETRY,     /* the provider is unavailable or rate limited */
	SMS_CHALLENGE, /* m->response describes a challenge that the user must solve */
};

struct sms {
	char to[PHONE_E164_SIZE]; /* in E.164 format */
	char locale[16];	  /* such as "pt-BR"; empty if unknown */
	char code[8];		  /* the verification code */
	char text[3 * 70 + 1];	  /* the message in UTF-8, which contains the code */
	char ref[33];		  /* verification ID, unchanged when the code is resent */
	/* Solution to a challenge, without spaces, quotes or backslashes. */
	char solution[SMS_SOLUTION_MAX + 1];
	const struct buf *response; /* the provider's response; valid during done() */
	void (*done)(struct sms *m, enum sms_outcome outcome);
	void *arg;
	void *request; /* private to the provider */
};

/* Sets m->text from m->code, in the language with the longest tag that is a prefix of m->locale
 * (RFC 4647, section 3.4), or else in English. */
void sms_set_text(struct sms *m);

struct conf;
struct io_context;

/* send() borrows `m` and calls m->done() exactly once, possibly before it returns.
 * cancel() abandons a pending message without calling done(). */
struct sms_provider {
	const char *name;
	int (*open)(struct io_context *io, const struct conf *c, void **state, struct err *e);
	void (*send)(void *state, struct sms *m);
	void (*cancel)(void *state, struct sms *m);
	void (*close)(void *state);
};
extern const struct sms_provider sms_log, sms_webhook, sms_twilio;

/* Returns the provider with this name, or NULL. */
const struct sms_provider *sms_provider(const char *name);

#endif
