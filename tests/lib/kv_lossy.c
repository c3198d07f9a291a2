/* Injects lost rows into kv_mem, one per forked child process. See kv_lossy.h. */
#include "tests/lib/kv_lossy.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "tests/lib/kv_mem.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#define ROWS_PER_TABLE 4 /* bounds the forks of a batch that reads many similar rows */
#define HANG_S 120

bool kv_lossy_fork(void)
{
	pid_t pid = fork();
	int child_status;

	AN(pid >= 0);
	if (!pid) {
		/* cmocka's handlers would go on to the next test. */
		signal(SIGSEGV, SIG_DFL);
		signal(SIGFPE, SIG_DFL);
		signal(SIGILL, SIG_DFL);
		alarm(HANG_S);
		return true;
	}
	AN(waitpid(pid, &child_status, 0) == pid);
	AZ(child_status);
	return false;
}

int kv_lossy_get(struct kv *kv, const void *key, size_t klen, const void **val, size_t *vlen,
		 struct err *e)
{
	static unsigned reads[256];
	static uint64_t lost;
	uint8_t table = *(const uint8_t *)key;
	int rv = kv_mem.get(kv, key, klen, val, vlen, e);

	if (!rv && !lost && reads[table]++ < ROWS_PER_TABLE && kv_lossy_fork())
		lost = xxh3(key, klen);
	return lost == xxh3(key, klen) ? ERR_NOT_FOUND : rv;
}
