/* Parses the XML responses of S3. The server is untrusted: memory use is bounded by the size of
 * the response, and documents with excessive nesting, overlong text or a DOCTYPE are rejected. */
#ifndef QUIPU_MEDIA_S3_XML_H
#define QUIPU_MEDIA_S3_XML_H

#include "base/buf.h"
#include "base/err.h"

#define S3_DEPTH_MAX 8
#define S3_TEXT_MAX 4096 /* fits a percent-encoded key of 1,024 bytes */
#define S3_CODE_MAX 64
#define S3_MESSAGE_MAX 200

/* Calls `f` at the end of each element with its path (such as "ListBucketResult/Contents/Key")
 * and its text, which may be empty. Returns 0 or ERR_FORMAT. */
int s3_parse_xml(const void *p, size_t n, void (*f)(void *arg, const char *path, const char *text),
		 void *arg, struct err *e);

/* The contents of an <Error> document. */
struct s3_error {
	char code[S3_CODE_MAX], message[S3_MESSAGE_MAX];
};
/* Parses an error response. Both strings are empty for any other document. */
void s3_parse_error(const void *p, size_t n, struct s3_error *f);

/* One page of ListObjectsV2 or ListMultipartUploads, requested with encoding-type=url. */
struct s3_page {
	struct buf keys;       /* decoded keys, each NUL-terminated */
	struct buf ids;	       /* the upload ID of each key, each NUL-terminated */
	bool more, is_listing; /* more pages follow; the root element was a listing */
};
/* Parses a listing, replacing the contents of *page. Returns 0 or ERR_FORMAT. */
int s3_parse_page(const void *p, size_t n, struct s3_page *page, struct err *e);

/* Frees the page's buffers. */
void s3_page_release(struct s3_page *page);

/* Extracts the NUL-terminated upload ID from a CreateMultipartUpload response. The ID is empty
 * if the response has none. */
void s3_parse_upload_id(const void *p, size_t n, struct buf *id);

#endif
