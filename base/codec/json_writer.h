/* Appends compact JSON (RFC 8259) to a buffer, without building a tree. The writer inserts the
 * commas and escapes every string, so that no value can change the structure of a document.
 *
 *	struct json_writer w = json_writer_open(&out);
 *
 *	json_put_id(&w, "account", account);
 *	json_begin_array(&w, "devices");
 *	json_put_u64(&w, NULL, device);
 *	json_end(&w);
 *	json_writer_close(&w);
 *
 * `name` is the member's name inside an object, and NULL elsewhere. The functions copy their
 * arguments and cannot fail. Calls that would produce malformed JSON fail an assertion. */
#ifndef QUIPU_BASE_CODEC_JSON_WRITER_H
#define QUIPU_BASE_CODEC_JSON_WRITER_H

#include "base/buf.h"

#define JSON_WRITER_DEPTH_MAX 32

/* For a document that is not an object, initialize only `out`, and write one value. */
struct json_writer {
	struct buf *out;  /* borrowed */
	uint32_t objects; /* a bit per open container, innermost lowest; set for an object */
	uint8_t depth;
	bool needs_comma, has_name;
};

/* Begins a document that is an object, after the present contents of `out`. */
struct json_writer json_writer_open(struct buf *out);
/* Ends all open objects and arrays. Returns the contents of the buffer as a string, which is valid
 * until the buffer changes. Its terminator does not count towards the buffer's length. */
const char *json_writer_close(struct json_writer *w);

void json_begin_object(struct json_writer *w, const char *name);
void json_begin_array(struct json_writer *w, const char *name);
/* Ends the innermost object or array. */
void json_end(struct json_writer *w);
/* Writes a name that is not a C string. The following value then takes NULL as its name. */
void json_put_name(struct json_writer *w, const void *p, size_t n);

void json_put_null(struct json_writer *w, const char *name);
void json_put_bool(struct json_writer *w, const char *name, bool value);
/* JavaScript rounds magnitudes above 2^53, so write such a number as a string. */
void json_put_u64(struct json_writer *w, const char *name, uint64_t value);
void json_put_i64(struct json_writer *w, const char *name, int64_t value);

/* Write a C string, n bytes of text, or formatted text. ASCII control characters are escaped, and
 * each byte that is not valid UTF-8 becomes U+FFFD. */
void json_put_string(struct json_writer *w, const char *name, const char *text);
void json_put_text(struct json_writer *w, const char *name, const void *p, size_t n);
void json_put_format(struct json_writer *w, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Write n bytes as a string: lowercase hexadecimal, padded base64 or unpadded base64url. */
void json_put_hex(struct json_writer *w, const char *name, const void *p, size_t n);
void json_put_base64(struct json_writer *w, const char *name, const void *p, size_t n);
void json_put_base64url(struct json_writer *w, const char *name, const void *p, size_t n);
/* Writes an ID, such as that of an account or a group, as a string of 16 hexadecimal digits. */
void json_put_id(struct json_writer *w, const char *name, uint64_t id);

/* Copies a value that a JSON encoder has produced. It is not validated. */
void json_put_encoded(struct json_writer *w, const char *name, const void *p, size_t n);

#endif
