//! Writes and reads the big-endian numbers of tokens and quotes, each with a fixed number of bytes.

/// Appends fields to a buffer.
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    /// Appends the low `width` bytes of a number.
    #[inline]
    pub(crate) fn put(&mut self, width: usize, value: impl Into<u64>) -> &mut Self {
        self.bytes(&value.into().to_be_bytes()[8 - width..])
    }

    #[inline]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// Reads fields in order. The caller has checked the length.
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Reads a number of `width` bytes.
    #[inline]
    pub(crate) fn take(&mut self, width: usize) -> u64 {
        let (field, rest) = self.0.split_at(width);
        self.0 = rest;
        field.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
    }
}
