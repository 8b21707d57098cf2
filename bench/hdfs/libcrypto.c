// Lets Hadoop's native library use OpenSSL 3, which renamed two of the functions that it looks up.
// Hadoop loads this file as libcrypto.so, and finds all other functions in the real library.

int EVP_CIPHER_CTX_get_block_size(const void *context);
int EVP_CIPHER_CTX_is_encrypting(const void *context);

int EVP_CIPHER_CTX_block_size(const void *context) {
  return EVP_CIPHER_CTX_get_block_size(context);
}

int EVP_CIPHER_CTX_encrypting(const void *context) {
  return EVP_CIPHER_CTX_is_encrypting(context);
}
