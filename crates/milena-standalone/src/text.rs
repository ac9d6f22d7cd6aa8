//! Unused: text is decoded by `milena_text`.
