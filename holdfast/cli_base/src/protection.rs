//! PURE. Renders the answers to the five questions on whether the cluster is protected against the next failure.

use crate::print::visible;
use crate::style::{Palette, Tone};
use api::protection::Answer;
use jiff::Timestamp;
use triage::protection::{Protection, in_words};

/// The width of the column of answers.
const ANSWER_WIDTH: usize = 12;

/// Renders the one-line summary of all answers.
pub fn summary(protection: &Protection, palette: Palette) -> String {
    let tone = if protection.is_at_risk() {
        Tone::Warn
    } else if protection.protected {
        Tone::Good
    } else {
        Tone::Plain
    };
    palette.paint(tone, &protection.summary)
}

fn tone(answer: Answer) -> Tone {
    match answer {
        Answer::Yes => Tone::Good,
        Answer::No => Tone::Bad,
        Answer::NotSetUp | Answer::Unknown => Tone::Warn,
    }
}

/// Renders the summary, and then each question with its answer. Below a question come its first piece of evidence and
/// every further one whose answer is not yes. Advice that is already in `given_advice` is left out.
pub fn text(protection: &Protection, given_advice: &[&str], now: Timestamp, palette: Palette) -> String {
    let mut text = format!("\n{}\n", summary(protection, palette));
    let indented = |words: &str| format!("  {:ANSWER_WIDTH$}{}\n", "", visible(words));

    for question in &protection.questions {
        let answer =
            palette.paint(tone(question.answer), &format!("{:ANSWER_WIDTH$}", in_words(question.answer)));
        text.push_str(&format!("  {answer}{}\n", palette.paint(Tone::Strong, &question.title)));

        for (index, line) in question.lines(now).into_iter().enumerate() {
            if line.answer != Answer::Yes || index == 0 {
                text.push_str(&indented(&format!("- {}", line.text)));
            }
            let is_repeated = given_advice.iter().any(|advice| advice.contains(&line.remedy));
            if !line.remedy.is_empty() && !is_repeated {
                text.push_str(&indented(&format!("  do: {}", line.remedy)));
            }
        }
    }

    if let Some(hint) = protection.how_to_declare() {
        text.push_str(&(hint + "\n"));
    }
    text
}
