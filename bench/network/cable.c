// Emulates an Ethernet cable with delay, loss and reordering, for kernels without netem.
//
//     cable TAP TAP DELAY_US LOSS_PPM SKEW_US
//
// Creates both tap devices, prints "ready", and forwards frames until it is killed. Each direction
// adds DELAY_US and drops LOSS_PPM frames per million. With a skew, each direction alternates
// between two strands, like a bonded link, and the second strand is slower by SKEW_US.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { FRAME_BYTES = 1514, CAPACITY = 16384, FRAMES_PER_TURN = 8, CONSECUTIVE_READS_MAX = 64 };

struct strand {
  struct frame {
    long due_us;
    ssize_t length;
    char bytes[FRAME_BYTES];
  } frames[CAPACITY];
  unsigned long first, end;
};

// Indexed by sending side, then by strand number.
static struct strand strands[2][2];

static long now_us(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

static int create_tap(const char *name) {
  struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI};
  strncpy(request.ifr_name, name, IFNAMSIZ - 1);
  int tap = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  if (tap < 0 || ioctl(tap, TUNSETIFF, &request) < 0) {
    perror(name);
    exit(1);
  }
  return tap;
}

// Delivers frames whose delay has elapsed. Returns the time until the next one, capped at `wait_us`.
static long deliver(struct strand *strand, int tap, long wait_us) {
  for (long now = now_us(); strand->first < strand->end; strand->first++) {
    struct frame *frame = &strand->frames[strand->first % CAPACITY];
    if (frame->due_us > now) return frame->due_us - now < wait_us ? frame->due_us - now : wait_us;
    // If the device is down, the frame is dropped.
    (void)!write(tap, frame->bytes, frame->length);
  }
  return wait_us;
}

int main(int argc, char **argv) {
  if (argc != 6) return fputs("usage: cable TAP TAP DELAY_US LOSS_PPM SKEW_US\n", stderr), 2;
  struct pollfd taps[2] = {{create_tap(argv[1]), POLLIN, 0}, {create_tap(argv[2]), POLLIN, 0}};
  long delay_us = atol(argv[3]), loss_ppm = atol(argv[4]), skew_us = atol(argv[5]);
  unsigned long sent[2] = {0, 0};
  puts("ready");
  fflush(stdout);
  for (;;) {
    long wait_us = 100000;
    for (int side = 0; side < 2; side++) {
      for (int reads = 0; reads < CONSECUTIVE_READS_MAX; reads++) {
        int number = skew_us > 0 ? sent[side] / FRAMES_PER_TURN % 2 : 0;
        struct strand *strand = &strands[side][number];
        struct frame *frame = &strand->frames[strand->end % CAPACITY];
        if ((frame->length = read(taps[side].fd, frame->bytes, FRAME_BYTES)) <= 0) break;
        frame->due_us = now_us() + delay_us + number * skew_us;
        sent[side]++;
        // Keep one slot free for the next read.
        if (random() % 1000000 >= loss_ppm && strand->end - strand->first < CAPACITY - 1) strand->end++;
      }
      for (int number = 0; number < 2; number++) {
        wait_us = deliver(&strands[side][number], taps[1 - side].fd, wait_us);
      }
    }
    ppoll(taps, 2, &(struct timespec){0, wait_us * 1000}, NULL);
  }
}
