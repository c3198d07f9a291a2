/* libquipu: one-to-one voice and video calls. The conventions of quipu.h apply.
 *
 * The library rings, selects the device that answers, keeps the call's record in the timeline and
 * carries opaque text between the two devices, end-to-end encrypted. The application runs the
 * media, usually with WebRTC, and exchanges its session descriptions and ICE candidates as that
 * text. No text can be sent before the call is answered, so ringing reveals no network address.
 *
 *   quipu_call_start() --> OUTGOING ---------------------------------+--> ACTIVE --> ENDED
 *                          RINGING -- quipu_call_answer() --> ANSWERING
 *
 * A device has at most one call. If two accounts call each other at once, the call of the lower
 * account ID survives, and the other device answers it by itself. Calls work only in the process
 * that holds the connection, and end if that process loses the device or exits. An active call
 * does not depend on the server, so the application must hang up if the media stops. */
#ifndef QUIPU_CLIENT_QUIPU_CALLS_H
#define QUIPU_CLIENT_QUIPU_CALLS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define QUIPU_CALL_DATA_MAX 32768 /* bytes in one quipu_call_send() */
#define QUIPU_RELAY_URLS_MAX 8

struct quipu;
struct quipu_error;
struct quipu_op;

/* These numbers are transmitted. If the two parties report different ones, the higher counts. */
enum quipu_call_outcome {
	QUIPU_OUTCOME_RINGING, /* there is no outcome yet */
	QUIPU_OUTCOME_MISSED,
	QUIPU_OUTCOME_FAILED,
	QUIPU_OUTCOME_BUSY,
	QUIPU_OUTCOME_DECLINED,
	QUIPU_OUTCOME_ANSWERED,
};
/* Returns the lower-case suffix of the constant, such as "missed". */
const char *quipu_call_outcome_name(enum quipu_call_outcome outcome);

/* The content of a QUIPU_MESSAGE_CALL, whose author is the caller. An incoming call counts as an
 * unread message unless it was answered or declined. */
struct quipu_call_record {
	bool video;
	enum quipu_call_outcome outcome;
	uint32_t duration_ms; /* 0 until the call has ended, and if it is unknown */
};

enum quipu_call_state {
	QUIPU_CALL_NONE,
	QUIPU_CALL_OUTGOING,
	QUIPU_CALL_RINGING,
	QUIPU_CALL_ANSWERING, /* the caller has yet to select this device */
	QUIPU_CALL_ACTIVE,
	QUIPU_CALL_ENDED,
};

struct quipu_call {
	uint64_t id; /* that of the call's message in the timeline */
	enum quipu_call_state state;
	uint64_t peer;
	bool outgoing, video;
	enum quipu_call_outcome outcome; /* set in QUIPU_CALL_ENDED */
	bool elsewhere;			 /* another device of this account answered or declined */
};

/* Lets this process ring. Without it, incoming calls only appear in the timeline. Blocked accounts
 * and message requests never ring, and get no response. */
void quipu_enable_calls(struct quipu *q);

/* Returns the current or latest call. Read it after each QUIPU_EVENT_CALL. The result is borrowed
 * until the next call into the library. */
const struct quipu_call *quipu_get_call(struct quipu *q);

/* Connects, and rings all devices of an account for 45 seconds. Errors: QUIPU_ERR_INVALID for a
 * group or this account; QUIPU_ERR_DENIED if it is blocked; QUIPU_ERR_BUSY during another call. */
int quipu_call_start(struct quipu *q, uint64_t account, bool video, struct quipu_error *error);

/* The next three calls return QUIPU_ERR_NOT_FOUND unless call `id` is in a suitable state. */

int quipu_call_answer(struct quipu *q, uint64_t id, struct quipu_error *error);
/* Cancels, declines or hangs up. Set `failed` if the media never connected. */
int quipu_call_end(struct quipu *q, uint64_t id, bool failed, struct quipu_error *error);
/* Sends text to the other device of an active call, where it causes QUIPU_EVENT_CALL_DATA. Texts
 * arrive in order, but the server keeps them for only 2 minutes. A call ends when a device has
 * received 4,096 texts or 8 MiB. Errors: QUIPU_ERR_INVALID if the text is empty, too long or not
 * UTF-8; QUIPU_ERR_BUSY if too many messages are waiting for the server. */
int quipu_call_send(struct quipu *q, uint64_t id, const char *text, struct quipu_error *error);

/* The operator's STUN and TURN servers, with short-lived credentials. */
struct quipu_relay {
	size_t n_urls; /* 0 if there are none */
	const char *urls[QUIPU_RELAY_URLS_MAX];
	const char *username, *password;
};
int quipu_get_relay(struct quipu *q, struct quipu_relay **relay, struct quipu_op *op);

#ifdef __cplusplus
}
#endif

#endif
