/* Parses the URL that configures an S3 store, and its credentials file.
 *
 *   s3://BUCKET/PREFIX?key=FILE&region=eu-central-1&server=https://s3.example.org
 *
 *   key            AWS credentials file of mode 0600, with aws_access_key_id,
 *                  aws_secret_access_key and optionally aws_session_token. Required.
 *   region         Default: us-east-1.
 *   server         Default: the AWS endpoint of the region.
 *   allow_private  "yes" allows loopback and private addresses, and plain HTTP.
 *   ca             PEM file of additional certificate authorities.
 *   names          Addressing style: "host" (BUCKET.s3.example.org) or "path" (default).
 *   direct         "yes" lets clients download from the bucket with presigned URLs.
 *   part_mib       Part size and threshold for multipart uploads. Default: 16.
 *   timeout_s      Inactivity timeout of a request. Default: 10. */
#ifndef QUIPU_MEDIA_S3_CONFIG_H
#define QUIPU_MEDIA_S3_CONFIG_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

#define S3_PATH_MAX 400
#define S3_PART_MIN_MIB 5 /* imposed by S3 on all parts but the last */
#define S3_PART_MAX_MIB 5120

struct s3_config {
	char bucket[64], prefix[256], region[40]; /* a non-empty prefix ends with a slash */
	char server[256];			  /* base URL; includes the bucket if names=host */
	const char *host;			/* value of the Host header; points into `server` */
	char key[S3_PATH_MAX], ca[S3_PATH_MAX]; /* file paths */
	bool allow_private, virtual_hosted, direct;
	uint64_t part_size; /* bytes */
	uint32_t timeout_ms;
};

/* Returns true if `text` starts with s3://. */
bool s3_is_url(const char *text);

/* Parses an s3:// URL without opening any file. *config points into itself and must not be moved
 * afterwards. Returns 0 or ERR_CONFIG. */
int s3_config_parse(struct s3_config *config, const char *text, struct err *e);

struct s3_key {
	char id[256], secret[256], token[2560]; /* the session token may be empty */
};
/* Parses the contents of a credentials file. Returns 0 or ERR_FORMAT. */
int s3_key_parse(struct s3_key *k, const char *text, size_t n, struct err *e);

/* Reads and parses a credentials file. Returns 0, ERR_FORMAT or an error of secret_read(). */
int s3_key_read(struct s3_key *k, const char *path, struct err *e);

#endif
