//! PURE. Shows the cluster's precautions against failures, as one line on the overview and as a page.
//!
//! [`Protection`] groups the checks of these precautions under five questions, and gives each question an answer.

use super::{PageModel, polling_frame};
use api::protection::Answer;
use triage::protection::{Line, Protection, Question, in_words};
use web::fragments::{Mark, Tone};
use web::pages::NavSection;
use web::protection::{CheckRow, ProtectionLine, ProtectionPage, QuestionRow};

fn mark(answer: Answer) -> Mark {
    let tone = match answer {
        Answer::Yes => Tone::Good,
        Answer::No => Tone::Warn,
        Answer::NotSetUp | Answer::Unknown => Tone::Idle,
    };
    Mark::new(tone, program::capital(in_words(answer)))
}

fn summary(protection: &Protection) -> Mark {
    let unprotected = if protection.is_at_risk() { Tone::Warn } else { Tone::Idle };
    Mark::new(if protection.protected { Tone::Good } else { unprotected }, &protection.summary)
}

/// The line on the overview.
pub(super) fn line(model: &PageModel) -> ProtectionLine {
    ProtectionLine { summary: summary(&Protection::new(&model.view, &model.incidents)) }
}

/// The page with all evidence.
pub fn page(model: &PageModel) -> ProtectionPage {
    let protection = Protection::new(&model.view, &model.incidents);
    let check = |line: Line| CheckRow { answer: mark(line.answer), text: line.text, remedy: line.remedy };
    let question = |question: &Question| QuestionRow {
        id: question.id.clone(),
        title: question.title.clone(),
        answer: mark(question.answer),
        checks: question.lines(model.view.at).into_iter().map(check).collect(),
    };
    ProtectionPage {
        frame: polling_frame(model, "Protection", NavSection::Protection),
        summary: summary(&protection),
        questions: protection.questions.iter().map(question).collect(),
        how_to_declare: protection.how_to_declare(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::tests::{HOSTILE, assert_harmless, seen};
    use api::protection::Safeguard;
    use askama::Template;
    use triage::fixture::{Scene, protection::stated, reports::epoch};

    #[test]
    fn the_line_is_green_only_while_every_check_passes() {
        for (answer, tone) in [(Answer::Yes, "good"), (Answer::Unknown, "idle"), (Answer::No, "warn")] {
            let (view, _) = Scene::new(3).round(|answers| {
                for (n, node) in (1..).zip(&mut answers.0) {
                    let own = &mut node.stated.insert(stated(n, epoch())).statements[0];
                    own.checks.push(Safeguard::Files.check("", answer, HOSTILE).remedy(HOSTILE));
                }
            });
            let model = PageModel { view: view.into(), ..seen() };
            let html = line(&model).render().unwrap();
            assert!(html.contains(&format!("mark {tone}")), "{html}");
            assert_harmless(&page(&model).render().unwrap());
        }
    }
}
