//! Chooses the part of a conversation that the model receives.

use abide::Log;

use crate::model::{Extras, Message, Model, ModelError, OnText, Reply};

/// The model receives at most this many of the newest messages.
pub(crate) const MESSAGES_MAX: usize = 256;

/// Returns the newest messages. They start with a question, so that no outcome lacks its call.
pub(crate) fn newest(messages: &Log<Message>) -> Vec<Message> {
    let reversed: Vec<_> = messages.iter().rev().take(MESSAGES_MAX).collect();
    reversed.into_iter().rev().skip_while(|message| !is_question(message)).collect()
}

/// Calls the model, and sends less for as long as the provider rejects the request.
///
/// Each provider has its own words for a full context, so every rejection counts as one.
pub(crate) async fn send(
    model: &dyn Model,
    mut history: Vec<Message>,
    on_text: OnText<'_>,
) -> Result<Reply, ModelError> {
    loop {
        let mut result = model.reply(history.clone(), on_text).await;

        // A strict server accepts no unknown members, such as those of the chat's previous provider.
        let plain = without_extras(history.clone());
        if is_rejected(&result) && plain != history {
            result = model.reply(plain, on_text).await;
        }

        let questions: Vec<_> = (0..history.len()).filter(|place| is_question(&history[*place])).collect();
        if !is_rejected(&result) || questions.len() <= 1 {
            return result;
        }
        history.drain(..questions[questions.len() / 2]);
        tracing::warn!(messages = history.len(), "calling the model again without the older half of the chat");
    }
}

fn is_question(message: &Message) -> bool {
    matches!(message, Message::User { .. })
}

fn is_rejected(result: &Result<Reply, ModelError>) -> bool {
    matches!(result, Err(ModelError::Refused { status: 400 | 413 | 422, .. }))
}

fn without_extras(mut history: Vec<Message>) -> Vec<Message> {
    for message in &mut history {
        if let Message::Assistant { extras, .. } = message {
            *extras = Extras::default();
        }
    }
    history
}
